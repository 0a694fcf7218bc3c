#!/usr/bin/env python3
"""Replays golden files against a server and compares.  usage: replay_api.py [-v] [--case SUBSTR] file.jsonl.gz ...
Server: GOLDEN_HOST/GOLDEN_PORT/GOLDEN_SCHEME; users are sent as "Bearer <user>-token".
Scores three levels: status (code only), body (everything but texts), exact (whole normalised answer)."""

import copy
import gzip
import json
import os
import sys
import time
from urllib.parse import quote, unquote

from golden_lib import HOST, KEEP_RESP, PORT, TOKENS, Norm, Watch, drop_bookmarks, is_text, norm_event, raw


def load(p):
    hdr, cases, cur = None, [], None
    for line in gzip.open(p, "rt"):
        o = json.loads(line)
        if o["t"] == "header":
            hdr = o
        elif o["t"] == "case":
            cur = (o, [])
            cases.append(cur)
        else:
            cur[1].append(o)
    return hdr, cases


TEXTKEYS = {"message", "detail", "Warning"}


def strip(o):
    if isinstance(o, dict):
        return {k: strip(v) for k, v in o.items() if k not in TEXTKEYS}
    if isinstance(o, list):
        return [strip(x) for x in o]
    return o


def wild(exp, act):
    """replace by <x:*> in act where exp has wildcards"""
    if isinstance(exp, dict) and isinstance(act, dict):
        return {k: wild(exp.get(k), v) for k, v in act.items()}
    if isinstance(exp, list) and isinstance(act, list) and len(exp) == len(act):
        return [wild(a, b) for a, b in zip(exp, act)]
    if exp == "<rv:*>":
        return exp
    return act


def diff(a, b, path="", out=None):
    out = [] if out is None else out
    if len(out) > 12:
        return out
    if isinstance(a, dict) and isinstance(b, dict):
        for k in sorted(set(a) | set(b), key=str):
            if k not in a:
                out.append(f"{path}.{k} unexpected {json.dumps(b[k])[:160]}")
            elif k not in b:
                out.append(f"{path}.{k} missing {json.dumps(a[k])[:160]}")
            else:
                diff(a[k], b[k], path + "." + str(k), out)
    elif isinstance(a, list) and isinstance(b, list):
        if len(a) != len(b):
            out.append("%s length %d != %d" % (path, len(a), len(b)))
        for i, (x, y) in enumerate(zip(a, b)):
            diff(x, y, "%s[%d]" % (path, i), out)
    elif a != b:
        out.append(f"{path}: expected {json.dumps(a)[:240]} got {json.dumps(b)[:240]}")
    return out


def run_case(hdr, case, lines, keep):
    norm = Norm(keep_managed=keep)
    watches = {}
    res = []
    for L in lines:
        if L["t"] == "sleep":
            time.sleep(L["seconds"])
            continue
        if L["t"] == "watch-close":
            w = watches.pop(L["watch"], None)
            if w is None or w.status != 200:
                res.append((L, None, "no watch"))
                continue
            t0 = time.time()
            if L["ended"] == "server":
                while not w.closed and time.time() - t0 < 15:
                    time.sleep(0.02)
            else:
                while len(drop_bookmarks([e for _, e in w.events])) < len(L["events"]) and time.time() - t0 < 5:
                    time.sleep(0.02)
                time.sleep(0.35)
            evs = drop_bookmarks([e for _, e in w.events])
            if not w.closed:
                w.close()
            got = {"events": [norm_event(norm, e) for e in evs]}
            res.append((L, got, None))
            continue
        q = L["req"]
        path = norm.subst(q["path"])
        norm.req_path(path)
        h = {"Host": "%s:%d" % (HOST, PORT)}
        if q["user"]:
            h["Authorization"] = "Bearer " + TOKENS.get(q["user"], q["user"])
        h.update(q["headers"])
        # continue tokens and the like must be quoted again
        if "continue=" in path:
            a, b = path.split("continue=", 1)
            tok, amp, rest = b.partition("&")
            path = a + "continue=" + quote(unquote(tok)) + amp + rest
        data = None
        if "rawBody" in q:
            data = q["rawBody"]
        elif "body" in q:
            body = norm.subst(copy.deepcopy(q["body"]))
            norm.req_body(copy.deepcopy(body))
            data = json.dumps(body)
        if L["t"] == "watch-open":
            w = Watch(path, h)
            watches[L["watch"]] = w
            rh = {kk: v for k, v in w.headers for kk in KEEP_RESP if k.lower() == kk.lower()}
            got = {"status": w.status, "headers": rh}
            if w.status != 200:
                try:
                    got["body"] = norm.resp(json.loads(w.body))
                except ValueError:
                    got["text"] = w.body.decode()
            if case["case"] != "watch/from-rv":
                time.sleep(0.0)
            res.append((L, got, None))
            continue
        t0 = time.time()
        while True:
            st, hs, d = raw(q["method"], path, h, data)
            got = {"status": st}
            rh = {}
            snap = copy.deepcopy(norm) if L["t"] == "poll" else None
            for k, v in hs:
                for w_ in KEEP_RESP:
                    if k.lower() == w_.lower():
                        rh.setdefault(w_, []).append(norm.string(v))
            got["headers"] = {k: (v[0] if len(v) == 1 else v) for k, v in rh.items()}
            if d:
                try:
                    b = json.loads(d)
                    isj = True
                except ValueError:
                    isj = False
                if isj:
                    norm.note_gen(q.get("body"), b)
                    got["body"] = norm.resp(b)
                elif is_text(hs):
                    got["text"] = norm.text(d.decode("utf8", "replace"))
                else:
                    got["binary"] = True
            if L["t"] != "poll" or wild(L["resp"], got) == L["resp"] or time.time() - t0 > 30:
                break
            norm = snap
            time.sleep(0.2)
        res.append((L, got, None))
    for w in watches.values():
        w.close()
    return res


def main():
    args = sys.argv[1:]
    verbose = "-v" in args
    args = [a for a in args if a != "-v"]
    sub = None
    if "--case" in args:
        i = args.index("--case")
        sub = args[i + 1]
        del args[i : i + 2]
    tot = [0, 0, 0, 0]
    for p in args:
        hdr, cases = load(p)
        n = s = b = e = 0
        for case, lines in cases:
            if sub and sub not in case["case"]:
                continue
            try:
                res = run_case(hdr, case, lines, hdr["family"] == "ssa")
            except Exception as ex:
                print("CASE ERROR", case["case"], repr(ex))
                n += len(lines)
                continue
            for L, got, _err in res:
                n += 1
                exp = L.get("resp") or {"events": L["events"]}
                got = wild(exp, got) if got else {}
                if exp.get("status") == got.get("status") and (
                    "events" not in exp or [x.get("type") for x in exp["events"]] == [x.get("type") for x in got.get("events", [])]
                ):
                    s += 1
                if strip(exp) == strip(got):
                    b += 1
                if exp == got:
                    e += 1
                elif verbose:
                    q = L.get("req") or {}
                    print("DIFF {} {} {} [{}]".format(case["case"], q.get("method", L["t"]), q.get("path", ""), L.get("note", "")))
                    for x in diff(exp, got):
                        print("    " + x)
        print("%-40s lines %5d status %5d body %5d exact %5d" % (os.path.basename(p), n, s, b, e))
        tot = [x + y for x, y in zip(tot, (n, s, b, e))]
    print("%-40s lines %5d status %5d body %5d exact %5d" % ("TOTAL", *tot))


if __name__ == "__main__":
    main()
