"""Shared pieces of the recorder and the replayer: HTTP client, normaliser, case recorder."""

import calendar
import contextlib
import copy
import gzip
import http.client
import json
import os
import random
import re
import socket
import ssl
import threading
import time
from urllib.parse import unquote

HOST = os.environ.get("GOLDEN_HOST", "127.0.0.1")
PORT = int(os.environ.get("GOLDEN_PORT", "26443"))
SCHEME = os.environ.get("GOLDEN_SCHEME", "https")
KEEP_RESP = ["Content-Type", "Warning", "Retry-After", "WWW-Authenticate", "Location", "Allow"]
TOKENS = {u: u + "-token" for u in ("admin", "alice", "bob", "carol", "kcm", "ks")}

_ctx = ssl.create_default_context()
_ctx.check_hostname = False
_ctx.verify_mode = ssl.CERT_NONE
_tl = threading.local()


def _new(timeout):
    if SCHEME == "https":
        return http.client.HTTPSConnection(HOST, PORT, context=_ctx, timeout=timeout)
    return http.client.HTTPConnection(HOST, PORT, timeout=timeout)


def raw(method, path, headers=None, body=None, timeout=120):
    for attempt in (0, 1):
        c = getattr(_tl, "c", None)
        if c is None:
            c = _tl.c = _new(timeout)
        try:
            c.putrequest(method, path, skip_accept_encoding=True, skip_host=True)
            for k, v in (headers or {}).items():
                c.putheader(k, v)
            if body is not None:
                b = body if isinstance(body, bytes) else body.encode()
                c.putheader("Content-Length", str(len(b)))
                c.endheaders(b)
            else:
                c.endheaders()
            r = c.getresponse()
            data = r.read()
            hs = r.getheaders()
            if hasattr(_tl, "log"):
                _tl.log.append((method, path, r.status))
            if r.will_close:
                c.close()
                _tl.c = None
            return r.status, hs, data
        except (TimeoutError, http.client.HTTPException, ConnectionError, BrokenPipeError):
            with contextlib.suppress(Exception):
                c.close()
            _tl.c = None
            if attempt:
                raise


class Watch:
    """a watch stream read by a thread"""

    def __init__(self, path, headers, timeout=60):
        self.events = []
        self.closed = False
        self.lock = threading.Lock()
        c = self.c = _new(timeout)
        c.putrequest("GET", path, skip_accept_encoding=True, skip_host=True)
        for k, v in headers.items():
            c.putheader(k, v)
        c.endheaders()
        r = self.r = c.getresponse()
        self.status, self.headers = r.status, r.getheaders()
        if self.status != 200:
            self.body = r.read()
            self.closed = True
            return
        self.th = threading.Thread(target=self._run, daemon=True)
        self.th.start()

    def _run(self):
        buf = b""
        try:
            while True:
                d = self.r.read1(65536)
                if not d:
                    break
                buf += d
                while b"\n" in buf:
                    line, buf = buf.split(b"\n", 1)
                    if line.strip():
                        with self.lock:
                            self.events.append((time.time(), json.loads(line)))
        except Exception:
            pass
        self.closed = True

    def close(self):
        try:
            self.c.sock or getattr(getattr(self.r, "fp", None), "raw", None)
            if self.c.sock:
                self.c.sock.shutdown(socket.SHUT_RDWR)
            self.c.close()
        except Exception:
            pass


UUID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}")
TS = re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?: ?Z|[+-]\d\d:\d\d| \+0000 UTC)?")
AGE = re.compile(r"^(<unknown>|<invalid>|\d+[smhdy].*)$")
AGECOLS = {"Age", "Duration", "Last Schedule", "Created At", "Last Seen", "First Seen", "Completed"}
LISTKINDS = re.compile(r"(List|^Table)$")


def fill_times(o, ref):
    """put back the times a client would send: those of the last answer about the same object, else now"""
    if isinstance(o, dict):
        return {k: fill_times(v, ref.get(k) if isinstance(ref, dict) else None) for k, v in o.items()}
    if isinstance(o, list):
        return [fill_times(v, ref[i] if isinstance(ref, list) and i < len(ref) else None) for i, v in enumerate(o)]
    if o == "<time>":
        return ref if isinstance(ref, str) else time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    return o


class Norm:
    def __init__(self, keep_managed=False, hashes=False):
        self.sym = {}  # (class, value) -> symbol
        self.val = {}  # symbol -> value
        self.n = {}
        self.gen = {}  # full generated name -> symbolic name
        self.lit = set()  # literals sent by the client
        self.keep_managed = keep_managed
        self.hashes = hashes
        self.objs = {}
        self.times = {}  # uid -> {creationTimestamp, deletionTimestamp} as the server gave them

    def bind(self, cls, v, always_new=False):
        k = (cls, v)
        if not always_new and k in self.sym:
            return self.sym[k]
        self.n[cls] = self.n.get(cls, 0) + 1
        s = "<%s:%d>" % (cls, self.n[cls])
        self.sym[k] = s
        self.val[s] = v
        return s

    # ---- requests: replace only what responses have bound
    def req_str(self, s):
        if "kube-api-access-" in s:
            s = re.sub(r"kube-api-access-([a-z0-9]{5})\b", lambda m: "kube-api-access-" + self.sym.get(("gen", m.group(1)), m.group(1)), s)
        s = UUID.sub(lambda m: self.sym.get(("uid", m.group(0)), m.group(0)), s)
        for g, sy in self.gen.items():
            if g in s:
                s = s.replace(g, sy)
        return s

    def req_path(self, path):
        p, _, q = path.partition("?")
        p = self.req_str(p)
        for (c, v), sy in self.sym.items():
            if c == "ip" and v in p:
                p = p.replace(v, sy)
        if not q:
            return p
        out = []
        for part in q.split("&"):
            k, eq, v = part.partition("=")
            if k == "resourceVersion":
                b = self.sym.get(("lrv", v)) or self.sym.get(("rv", v))
                if not b:
                    self.lit.add(v)
                v = b or v
            elif k == "continue":
                v = self.sym.get(("continue", unquote(v))) or v
            else:
                v = self.req_str(v)
            out.append(k + eq + v)
        return p + "?" + "&".join(out)

    def req_body(self, o, key=None):
        if isinstance(o, dict):
            r = {}
            for k, v in o.items():
                if k in ("creationTimestamp", "deletionTimestamp") and v and v in self.times.get(o.get("uid"), {}).values():
                    r[k] = "<time>"
                    continue
                if k == "time" and isinstance(v, str) and self._ts2(v) == "<time>" and "fieldsType" in o:
                    r[k] = "<time>"
                    continue
                if k == "value" and isinstance(o.get("path"), str) and isinstance(v, str):
                    last = o["path"].rsplit("/", 1)[-1]
                    r[k] = self.req_body(v, last)
                else:
                    r[self.req_str(k)] = self.req_body(v, k)
            return r
        if isinstance(o, list):
            return [self.req_body(x, key) for x in o]
        if isinstance(o, str):
            if key == "resourceVersion":
                s = self.sym.get(("rv", o)) or self.sym.get(("lrv", o))
                if s:
                    return s
                self.lit.add(o)
                return o
            if key in ("clusterIP", "clusterIPs", "token"):
                for c in ("ip", "token"):
                    if (c, o) in self.sym:
                        return self.sym[(c, o)]
            if TS.fullmatch(o) and TS.sub(self._ts, o) == "<time>":
                return "<time>"
            s = self.req_str(o)
            if s == o:
                self.lit.add(o)
            return s
        if isinstance(o, int) and not isinstance(o, bool):
            if key in ("nodePort", "healthCheckNodePort") and ("nodeport", o) in self.sym:
                return self.sym[("nodeport", o)]
            self.lit.add(o)
        return o

    # ---- responses
    def _ts2(self, s):
        return TS.sub(self._ts, s)

    def _ts(self, m):
        s = m.group(0)
        try:
            t = calendar.timegm(time.strptime(s[:19].replace(" ", "T"), "%Y-%m-%dT%H:%M:%S"))
            if abs(t - time.time()) > 2 * 86400 or s in self.lit:
                return s
        except ValueError:
            return s
        return "<time>"

    def string(self, s, key=None):
        if s in self.lit and key not in ("name",) and not UUID.search(s):
            return self.req_str(s)
        s = UUID.sub(lambda m: m.group(0) if m.group(0) in self.lit else self.bind("uid", m.group(0)), s)
        s = TS.sub(self._ts, s)
        if "kube-api-access-" in s:
            s = re.sub(r"kube-api-access-([a-z0-9]{5})\b", lambda m: "kube-api-access-" + self.bind("gen", m.group(1)), s)
        for g, sy in self.gen.items():
            if g in s:
                s = s.replace(g, sy)
        if key in ("message", "reason", "detail") or "esource version" in s or "esourceVersion" in s:
            if re.search(r"esource ?[vV]ersion", s):
                s = re.sub(r"(?<![\w<:.-])\d+(?![\w>.-])", lambda m: self.sym.get(("rv", m.group(0)), m.group(0)), s)
                s = re.sub(r"(current: |resource version: \d+ )(\(?)\d+", r"\1\2<rv:*>", s)
            for (c, v), sy in self.sym.items():
                if c == "ip" and v in s:
                    s = re.sub(re.escape(v) + r"(?!\d)", sy, s)
                if c == "nodeport" and str(v) in s:
                    s = re.sub(r"\b%d\b" % v, sy, s)
        return s

    def scan_gen(self, o):
        if isinstance(o, dict):
            m = o.get("metadata")
            if isinstance(m, dict):
                if m.get("uid"):
                    self.objs[m["uid"]] = o
                    self.times[m["uid"]] = {k: m[k] for k in ("creationTimestamp", "deletionTimestamp") if m.get(k)}
                g, n = m.get("generateName"), m.get("name")
                if g and n and n.startswith(g) and len(n) == len(g) + 5 and n not in self.gen and n not in self.lit:
                    self.gen[n] = g + self.bind("gen", n[len(g) :], True)
                    self.val[self.gen[n]] = n
            for v in o.values():
                self.scan_gen(v)
        elif isinstance(o, list):
            for v in o:
                self.scan_gen(v)

    def text(self, t):
        if "managedFields:" in t and not self.keep_managed:
            t = re.sub(r"(?m)^  managedFields:\n(?:  (?:- | ).*\n)*", "", t)
        t = re.sub(r'(resourceVersion: ")(\d+)"', lambda m: m.group(1) + self.bind("rv", m.group(2)) + '"', t)
        return self.string(t)

    def note_gen(self, sent, got):
        """names made from generateName show up in error texts too"""
        try:
            g, n = sent["metadata"]["generateName"], got["details"]["name"]
        except (KeyError, TypeError):
            return
        if isinstance(n, str) and len(n) > 5 and n[:-5] == g[: len(n) - 5] and n not in self.gen:
            self.gen[n] = n[:-5] + self.bind("gen", n[-5:], True)
            self.val[self.gen[n]] = n

    def resp(self, o):
        self.scan_gen(o)
        return self._resp(o, None, False)

    def _resp(self, o, key, inlist):
        if isinstance(o, dict):
            kind = o.get("kind", "")
            islist = isinstance(kind, str) and bool(LISTKINDS.search(kind)) and ("items" in o or "rows" in o)
            r = {}
            for k, v in o.items():
                if k == "managedFields":
                    if not self.keep_managed:
                        continue
                    if isinstance(v, list):
                        v = sorted(
                            v,
                            key=lambda e: (e.get("operation", ""), e.get("manager", ""), e.get("subresource", ""), e.get("apiVersion", "")),
                        )
                if k == "causes" and isinstance(v, list) and any(x.get("reason") == "FieldManagerConflict" for x in v):
                    v = sorted(v, key=lambda x: (x.get("field", ""), x.get("message", "")))
                if k == "metadata" and islist and isinstance(v, dict):
                    mm = {}
                    for a, b in v.items():
                        if a == "resourceVersion" and b not in ("", "0"):
                            mm[a] = self.bind("lrv", b, True)
                        elif a == "continue" and b:
                            mm[a] = self.bind("continue", b, True)
                        else:
                            mm[a] = b
                    r[k] = mm
                    continue
                if k in ("resourceRules", "nonResourceRules") and kind == "" and isinstance(v, list) and "incomplete" in o:
                    r[k] = sorted((self._resp(x, k, False) for x in v), key=lambda x: json.dumps(x, sort_keys=True))
                    continue
                if k == "columnDefinitions" and v:
                    r[k] = [{a: ("<description>" if a == "description" else b) for a, b in cd.items()} for cd in v]
                    continue
                if k == "rows" and islist and v:
                    cols = [c.get("name") for c in o.get("columnDefinitions") or getattr(self, "cols", []) or []]
                    rows = []
                    for row in v:
                        row = self._resp(row, "row", False)
                        row["cells"] = [
                            "<age>" if i < len(cols) and cols[i] in AGECOLS and isinstance(x, str) and AGE.match(x) else x
                            for i, x in enumerate(row.get("cells", []))
                        ]
                        rows.append(row)
                    r[k] = rows
                    continue
                r[self.string(k)] = self._resp(v, k, islist)
            return r
        if isinstance(o, list):
            return [self._resp(x, key, False) for x in o]
        if isinstance(o, str):
            if key == "resourceVersion":
                if o in ("", "0"):
                    return o
                if o in self.lit and ("rv", o) not in self.sym:
                    return o
                return self.bind("rv", o)
            if key in ("clusterIP", "clusterIPs", "ips", "loadBalancerIP"):
                if re.match(r"^10\.96\.\d+\.\d+$", o) and o not in self.lit:
                    return self.bind("ip", o)
            if o.startswith("10.96.") and re.match(r"^10\.96\.\d+\.\d+$", o) and o not in self.lit:
                return self.bind("ip", o)
            if key == "cells":
                o = re.sub(r":(3\d{4})/", lambda m: ":{}/".format(self.sym.get(("nodeport", int(m.group(1))), m.group(1))), o)
            if key == "token" and len(o) > 100 and o not in self.lit:
                return self.bind("token", o)
            if True:
                return self.string(o, key)
        if isinstance(o, int) and not isinstance(o, bool):
            if key in ("nodePort", "healthCheckNodePort") and o >= 30000 and o not in self.lit:
                return self.bind("nodeport", o)
        return o

    # ---- replay: symbols -> values of the server under test
    def subst(self, o):
        if isinstance(o, dict):
            r = {self.subst(k): self.subst(v) for k, v in o.items()}
            if isinstance(r.get("metadata"), dict):
                r = fill_times(r, self.objs.get(r["metadata"].get("uid")))
            return r
        if isinstance(o, list):
            return [self.subst(x) for x in o]
        if isinstance(o, str) and "<" in o:
            if o in self.val:
                return self.val[o]
            if o == "<time>":
                return o
            return re.sub(r"<(uid|rv|lrv|gen|ip|continue|token|nodeport):\d+>", lambda m: str(self.val.get(m.group(0), m.group(0))), o)
        return o


def drop_bookmarks(evs):
    out = []
    for e in evs:
        if e.get("type") == "BOOKMARK":
            a = (e["object"].get("metadata") or {}).get("annotations") or {}
            if a.get("k8s.io/initial-events-end") != "true":
                continue
        out.append(e)
    return out


def norm_event(norm, e):
    if e.get("type") == "BOOKMARK":
        e = copy.deepcopy(e)
        m = e["object"].get("metadata")
        if m and m.get("resourceVersion"):
            m["resourceVersion"] = "<rv:*>"
        md = e["object"]["metadata"].pop("resourceVersion", None)
        r = norm.resp(e)
        if md:
            r["object"]["metadata"]["resourceVersion"] = md
        return r
    if e.get("object", {}).get("kind") == "Table":
        cd = e["object"].get("columnDefinitions")
        if cd:
            norm.cols = cd
    return norm.resp(e)


def is_text(hs):
    ct = {k.lower(): v for k, v in hs}.get("content-type", "")
    return ct.startswith("text/plain") or "yaml" in ct


class Resp:
    def __init__(self, status, headers, data, body):
        self.status, self.headers, self.data, self.body = status, headers, data, body

    def __getitem__(self, k):
        return self.body[k]

    @property
    def rv(self):
        return self.body["metadata"]["resourceVersion"]

    @property
    def uid(self):
        return self.body["metadata"]["uid"]

    @property
    def name(self):
        return self.body["metadata"]["name"]


JSONP, MERGE, SMP, APPLY = (
    "application/json-patch+json",
    "application/merge-patch+json",
    "application/strategic-merge-patch+json",
    "application/apply-patch+yaml",
)
TABLE = "application/json;as=Table;v=v1;g=meta.k8s.io"
POM = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io"
POML = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"


class Case:
    """one recorded sequence; own symbol table"""

    def __init__(self, rec, name, profile="kas"):
        self.rec, self.name = rec, name
        self.norm = Norm(keep_managed=rec.keep_managed)
        self.lines = []
        self.rng = random.Random(f"{rec.set}|{rec.family}|{name}")
        self.nw = 0
        self.nsname = None
        self.profile = profile
        self.watches = {}

    def _headers(self, user, body, ct, accept, extra):
        h = {"Host": "%s:%d" % (HOST, PORT)}
        shown = {}
        if user:
            h["Authorization"] = "Bearer " + TOKENS.get(user, user)
        shown_accept = accept or "application/json"
        h["Accept"] = shown_accept
        shown["Accept"] = shown_accept
        if body is not None and ct:
            h["Content-Type"] = ct
            shown["Content-Type"] = ct
        for k, v in (extra or {}).items():
            h[k] = v
            shown[k] = v
        return h, shown

    def req(
        self,
        method,
        path,
        body=None,
        ct="application/json",
        accept=None,
        user="admin",
        headers=None,
        note=None,
        poll=None,
        keep=True,
        rawbody=None,
    ):
        """poll: (predicate, timeout) -> repeat until predicate(resp)"""
        keep = True
        h, shown = self._headers(user, body if rawbody is None else rawbody, ct, accept, headers)
        data = None
        if rawbody is not None:
            data = rawbody
        elif body is not None:
            if (
                not self.rec.keep_managed
                and isinstance(body, dict)
                and isinstance(body.get("metadata"), dict)
                and body["metadata"].get("managedFields")
            ):
                body = copy.deepcopy(body)
                body["metadata"].pop("managedFields")
            data = json.dumps(body)
        t0 = time.time()
        while True:
            st, hs, d = raw(method, path, h, data)
            try:
                b = json.loads(d) if d else None
                isj = True
            except ValueError:
                b = None
                isj = False
            R = Resp(st, hs, d, b)
            if not poll or poll[0](R) or time.time() - t0 > poll[1]:
                break
            time.sleep(0.1)
        if poll and not poll[0](R):
            print("POLL FAILED", self.name, method, path, st, (d or b"")[:300])
        if keep:
            req = {"method": method, "path": self.norm.req_path(path), "user": user, "headers": shown}
            if rawbody is not None:
                req["rawBody"] = rawbody if isinstance(rawbody, str) else rawbody.decode("latin1")
            elif body is not None:
                req["body"] = self.norm.req_body(copy.deepcopy(body))
            rh = {}
            for k, v in hs:
                for w in KEEP_RESP:
                    if k.lower() == w.lower():
                        rh.setdefault(w, []).append(self.norm.string(v))
            resp = {"status": st, "headers": {k: (v[0] if len(v) == 1 else v) for k, v in rh.items()}}
            if d:
                if isj:
                    self.norm.note_gen(body, b)
                    resp["body"] = self.norm.resp(b)
                elif is_text(hs):
                    resp["text"] = self.norm.text(d.decode("utf8", "replace"))
                else:
                    resp["binary"] = True
            line = {"t": "poll" if poll else "http", "req": req, "resp": resp}
            if note:
                line["note"] = note
            self.lines.append(line)
        return R

    def get(self, p, **k):
        return self.req("GET", p, **k)

    def post(self, p, b, **k):
        return self.req("POST", p, b, **k)

    def put(self, p, b, **k):
        return self.req("PUT", p, b, **k)

    def delete(self, p, b=None, **k):
        return self.req("DELETE", p, b, **k)

    def patch(self, p, b, ct=MERGE, **k):
        return self.req("PATCH", p, b, ct=ct, **k)

    def ns(self, base=None, labels=None, **k):
        n = base or (re.sub(r"[^a-z0-9]+", "-", self.name.split("/", 1)[-1].lower())[:40].strip("-") + "-" + self.word())
        o = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": n}}
        if labels:
            o["metadata"]["labels"] = labels
        self.nsname = n
        self.post("/api/v1/namespaces", o, **k)
        return n

    # watches
    def watch_open(self, path, accept=None, user="admin", headers=None):
        self.nw += 1
        wid = "w%d" % self.nw
        h, shown = self._headers(user, None, None, accept, headers)
        w = Watch(path, h)
        self.watches[wid] = w
        rh = {}
        for k, v in w.headers:
            for kk in KEEP_RESP:
                if k.lower() == kk.lower():
                    rh[kk] = v
        line = {
            "t": "watch-open",
            "watch": wid,
            "req": {"method": "GET", "path": self.norm.req_path(path), "user": user, "headers": shown},
            "resp": {"status": w.status, "headers": rh},
        }
        if w.status != 200:
            try:
                line["resp"]["body"] = self.norm.resp(json.loads(w.body))
            except ValueError:
                line["resp"]["text"] = w.body.decode()
        self.lines.append(line)
        return wid

    def watch_close(self, wid, settle=0.35, server=False, timeout=15):
        """server=True: wait for the server to end the stream"""
        w = self.watches[wid]
        if w.status != 200:
            return []
        t0 = time.time()
        if server:
            while not w.closed and time.time() - t0 < timeout:
                time.sleep(0.02)
        else:
            n = -1
            while len(w.events) != n or n == -1:
                n = len(w.events)
                time.sleep(settle)
        ended = "server" if w.closed else "client"
        with w.lock:
            evs = drop_bookmarks([e for _, e in w.events])
        if not w.closed:
            w.close()
        self.lines.append({"t": "watch-close", "watch": wid, "ended": ended, "events": [norm_event(self.norm, e) for e in evs]})
        return evs

    def watch(self, path, **k):
        """open and read until the server closes (path must carry timeoutSeconds)"""
        return self.watch_close(self.watch_open(path, **k), server=True)

    def sleep(self, s, why=None):
        time.sleep(s)
        self.lines.append({"t": "sleep", "seconds": s, **({"note": why} if why else {})})

    # values
    WORDS = {
        "public": [
            "amber",
            "basil",
            "cedar",
            "delta",
            "ember",
            "fjord",
            "grove",
            "hazel",
            "indigo",
            "juniper",
            "kelp",
            "larch",
            "maple",
            "nectar",
            "olive",
            "pine",
            "quartz",
            "raven",
            "sage",
            "thyme",
            "umber",
            "violet",
            "willow",
            "yarrow",
            "zinc",
        ],
        "heldout": [
            "acorn",
            "birch",
            "coral",
            "dune",
            "elm",
            "fern",
            "ginkgo",
            "heron",
            "iris",
            "jade",
            "koi",
            "lotus",
            "moss",
            "nova",
            "opal",
            "pearl",
            "quill",
            "reed",
            "spruce",
            "teal",
            "ursa",
            "vale",
            "wren",
            "xenon",
            "yew",
        ],
    }

    def word(self):
        return self.rng.choice(self.WORDS[self.rec.set])

    def words(self, n):
        return self.rng.sample(self.WORDS[self.rec.set], n)

    def int(self, a, b):
        return self.rng.randint(a, b)

    def img(self):
        return "registry.example/%s:%d.%d" % (self.word(), self.int(1, 9), self.int(0, 20))

    def pick(self, *a):
        return self.rng.choice(a)


class Recorder:
    def __init__(self, family, set_, profile="kas", keep_managed=False):
        self.family, self.set, self.profile, self.keep_managed = family, set_, profile, keep_managed
        self.cases = []

    def case(self, name, profile=None):
        c = Case(self, self.family + "/" + name, profile or self.profile)
        self.cases.append(c)
        return c

    def write(self, outdir, meta):
        p = os.path.join(outdir, f"{self.set}-{self.family}.jsonl.gz")
        n = 0
        with open(p, "wb") as fh, gzip.GzipFile(filename="", fileobj=fh, mode="wb", mtime=0, compresslevel=9) as f:

            def w(o):
                f.write((json.dumps(o, separators=(",", ":"), ensure_ascii=False) + "\n").encode())

            w({"t": "header", "family": self.family, "set": self.set, **meta})
            for c in self.cases:
                w({"t": "case", "case": c.name, "profile": c.profile})
                for l in c.lines:
                    w(l)
                    n += 1
        print("%-9s %-13s cases %4d lines %5d bytes %d" % (self.set, self.family, len(self.cases), n, os.path.getsize(p)))
