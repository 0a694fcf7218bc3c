"""``tools.api_data`` reads upstream's source, and stops at a gate that nobody has classed."""

import tomllib

from kubesim.api import data
from kubesim.api.release import PATCHES
from tools.api_data import from_checkouts, gates, go_types, wire
from tools.api_data.__main__ import SETTINGS
from tools.api_data.modules import Upstream

TYPES = """package v1

// +enum
type Mode string

const (
	Slow Mode = "Slow"
	Fast Mode = "Fast"
)

type Base struct {
	Name string `json:"name" protobuf:"bytes,1,opt,name=name"`
}

type Thing struct {
	Base `json:",inline"`
	// +featureGate=One,Two
	Mode *Mode `json:"mode,omitempty"`
	Count int32 `json:"count,omitempty"`
}
"""
PROTO = """message Thing {
  optional Base base = 1;
  map<string, .k8s.io.other.Amount> amounts = 3;
  repeated string names = 2;
}
"""
NEWER_TYPES = """type HostIP struct {
	// extras are
	// new.
	// +featureGate=Extras
	// +listType=map
	// +listMapKey=size
	Extras []Extra `json:"extras,omitempty"`
}

type Extra struct {
	Size int64 `json:"size"`
}
"""
NEWER_PROTO = """message HostIP {
  repeated Extra extras = 2;
}
message Extra {
  optional int64 size = 1;
}
"""


def test_types_and_wire_numbers_are_read_from_a_module(tmp_path):
    package = tmp_path / "api@v0.99.0/things/v1"
    package.mkdir(parents=True)
    (package / "types.go").write_text(TYPES)
    (package / "generated.proto").write_text(PROTO)
    core = tmp_path / "api@v0.99.0/core/v1"
    core.mkdir(parents=True)
    (core / "generated.proto").touch()
    upstream = Upstream("v1.99.0", tmp_path)
    assert go_types.read_structs(upstream)["io.k8s.api.things.v1.Thing"] == {
        "name": go_types.GoField("string", False, False, False, ()),
        "mode": go_types.GoField("Mode", True, True, False, ("One", "Two"), ("Fast", "Slow"), ("+featureGate=One,Two",)),
        "count": go_types.GoField("int32", False, True, False, ()),
    }
    assert wire.read_messages(upstream, ())["k8s.io.api.things.v1.Thing"] == [
        (1, "base", "k8s.io.api.things.v1.Base", "optional"),
        (3, "amounts", "map<string,k8s.io.other.Amount>", "map"),
        (2, "names", "string", "repeated"),
    ]


def test_a_gate_that_changes_its_default_needs_a_class():
    defaults = gates.merged({1: {"Old": True, "Beta": False, "Alpha": False}, 2: {"Beta": True, "Alpha": False, "New": True}})
    assert defaults["Old"] == {1: True, 2: True}  # removed, but still on
    classes = {"modelled": ["Beta", "Misspelt"], "without-effect": [], "warned": {}}
    assert gates.complaints(defaults, classes) == ["New turns on in 1.2, and has no class", "Misspelt is no gate of any version"]


def test_the_data_has_the_classes_and_the_versions_of_the_settings():
    settings, table = tomllib.loads(SETTINGS.read_text()), data.load("gates")
    defaults = {name: {minor: minor in minors for minor in PATCHES} for name, minors in table["onByDefault"].items()}
    assert gates.complaints(defaults, settings) == []
    assert gates.table(defaults, settings) == table
    assert sorted(int(tag.split(".")[1]) for tag in (*settings["releases"], settings["from-checkouts"]["tag"])) == sorted(PATCHES)


def test_a_checkout_adds_fields_and_types_and_keeps_what_is_known(tmp_path):
    package = tmp_path / "core/v1"
    package.mkdir(parents=True)
    (package / "types.go").write_text(NEWER_TYPES)
    (package / "generated.proto").write_text(NEWER_PROTO)
    files = {name: data.load.__wrapped__(name) for name in ("schema", "field-history", "documentation", "go-fields", "protobuf")}
    host_ip, extra = "io.k8s.api.core.v1.HostIP", "io.k8s.api.core.v1.Extra"
    for _ in range(2):
        from_checkouts.add_types(files, from_checkouts.Checkout("v1.99.0", tmp_path))
        assert files["schema"][host_ip]["fields"] == {"ip": "s", "extras": {"type": ["a", f"@{extra}"], "list": "map", "keys": ["size"]}}
        assert files["schema"][extra] == {"fields": {"size": "l"}, "required": ["size"]}
        assert files["field-history"]["fields"][host_ip] == {"ip": {"last": 98}, "extras": {"first": 99, "gates": ["Extras"]}}
        assert files["field-history"]["routes"]["io.k8s.api.core.v1.PodStatus"]["hostIPs"] == host_ip
        assert files["documentation"]["descriptions"][host_ip]["extras"] == "extras are new."
        assert [each[1] for each in files["protobuf"]["k8s.io.api.core.v1.HostIP"]] == ["ip", "extras"]
