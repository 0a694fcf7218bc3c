"""Go's text/template: a table, with outputs as Go 1.24 gives them."""

from typing import Any

import pytest

from kubesim.api.go_template import Template, TemplateError

DATA: dict[str, Any] = {
    "name": "web",
    "count": 3,
    "none": None,
    "off": False,
    "items": [{"name": "a"}, {"name": "b"}],
    "map": {"y": 2, "x": 1},
}
TEMPLATES = [
    ("text", "text"),
    ("{{ .name }} {{ .count }} {{ .missing }} {{ .off }}", "web 3 <no value> false"),
    ("a {{- .name -}} b", "awebb"),
    ("a{{/* a comment */}}b {{- /* trims */ -}} c", "ab" + "c"),
    ("{{ if .off }}1{{ else if .name }}2{{ else }}3{{ end }}", "2"),
    ("{{ with .missing }}1{{ else }}2{{ end }}{{ with .name }}{{ . }}{{ end }}", "2web"),
    ("{{ range .items }}{{ .name }};{{ end }}{{ range .missing }}x{{ else }}none{{ end }}", "a;b;none"),
    ("{{ range $i, $item := .items }}{{ $i }}{{ $item.name }}{{ $.name }} {{ end }}", "0aweb 1bweb "),
    ("{{ range $key, $value := .map }}{{ $key }}={{ $value }} {{ end }}", "x=1 y=2 "),
    ("{{ $found := 0 }}{{ range .items }}{{ $found = 1 }}{{ break }}{{ end }}{{ $found }}", "1"),
    ("{{ range .items }}{{ if eq .name \"a\" }}{{ continue }}{{ end }}{{ .name }}{{ end }}", "b"),
    ("{{ define `t` }}{{ .item.name }}{{ $.root.name }} {{ end }}{{ template `t` dict `item` .map `root` . }}", "<no value>web "),
    ("{{ block \"one\" . }}{{ .name }}{{ end }}", "web"),
    ("{{ (index .items 1).name | printf \"%s!\" | quote }}", '"b!"'),
    ("{{ printf \"%v %q %5.2f %t\" .name .name 1.5 true }}", 'web "web"  1.50 true'),
    ("{{ or .missing .off \"last\" }} {{ and .name 0 }} {{ not .name }}", "last 0 false"),
    ("{{ eq .count 1 3 }} {{ ne .name \"x\" }} {{ lt 1 2 }} {{ ge 2 2 }} {{ eq .missing \"x\" }}", "true true true true false"),
    ("{{ len .items }} {{ .items }} {{ .map }}", "2 [map[name:a] map[name:b]] map[x:1 y:2]"),
    ("{{ add1 .count }} {{ add 1 2 3 }} {{ sub 5 2 }} {{ div -7 2 }} {{ mod -7 2 }}", "4 6 3 -3 -1"),
    ("{{ .missing | default \"d\" }} {{ ternary \"y\" \"n\" true }} {{ list 1 2 | join \",\" }} {{ `raw` | upper }}", "d y 1,2 RAW"),
]  # fmt: skip


@pytest.mark.parametrize(("source", "text"), TEMPLATES, ids=[source for source, _ in TEMPLATES])
def test_a_template_renders(source: str, text: str) -> None:
    assert Template(source).render(DATA) == text


@pytest.mark.parametrize(
    ("source", "line", "message"),
    [
        ("a\n{{ if .x }}", 2, "this action has no {{ end }}"),
        ("a\n\n{{ end }}", 3, "unexpected {{ end }}"),
        ("{{ .x ", 1, "an action is not closed"),
        ("{{ unknown .x }}", 1, 'function "unknown" is not defined'),
        ('{{ template "t" }}', 1, 'template "t" is not defined'),
        ("{{ .a | .b }}", 1, "only a function can follow |"),
        ("{{ .a .b }}", 1, "arguments are given to something that is not a function"),
        ("{{ $x }}", 1, 'undefined variable "$x"'),
        ("{{ .name.first }}", 1, "can't evaluate field first"),
        ("\n{{ index .items 5 }}", 2, 'error calling "index": index out of range: 5'),
        ('{{ lt 1 "a" }}', 1, "incompatible types for comparison"),
        ('{{ define "t" }}{{ template "t" }}{{ end }}{{ template "t" }}', 1, "calls itself too often"),
        ("{{ if 1 }}" * 200 + "{{ end }}" * 200, 1, "nested too deeply"),
    ],
)
def test_what_is_wrong_is_said_with_its_line(source: str, line: int, message: str) -> None:
    with pytest.raises(TemplateError) as raised:
        Template(source).render(DATA)
    assert raised.value.line == line
    assert message in raised.value.message


def test_variables_of_a_block_end_with_it() -> None:
    with pytest.raises(TemplateError, match="undefined variable"):
        Template("{{ range .items }}{{ $x := 1 }}{{ end }}{{ $x }}").render(DATA)
