"""The output of a Go program is shortened for reports."""

import subprocess

import pytest

from kubesim.hosting.external.go import build
from kubesim.hosting.external.output import missing_kinds, shorten_stack_traces, without_debug
from kubesim.testing.exploration import timeline

LIBRARY = "sigs.k8s.io/controller-runtime/pkg.(*Controller[...]).Reconcile\n\t/go/pkg/mod/sigs.k8s.io/controller-runtime@v0.24.1/c.go:221\n"


def test_a_logged_stack_keeps_the_innermost_frames_of_the_operator():
    own = "".join(f"example.com/op.f{depth}\n\t/op/internal/c.go:{depth}\n" for depth in range(3))
    text = shorten_stack_traces(f"now\tERROR\tfailed\n{own}{LIBRARY}now\tINFO\tnext\n")
    assert text.splitlines() == ["now  ERROR  failed", "  at /op/internal/c.go:0", "  at /op/internal/c.go:1", "now  INFO  next"]


def test_a_panic_keeps_its_message_and_its_place():
    stack = "panic({0x1, 0x2})\n\t/usr/local/go/src/runtime/panic.go:860 +0x13a\nmain.main()\n\t/op/main.go:7 +0x25\n"
    assert (
        shorten_stack_traces(f"panic: boom\ngoroutine 1 [running]:\n{stack}") == "panic: boom\ngoroutine 1 [running]:\n  at /op/main.go:7\n"
    )


@pytest.mark.parametrize(
    "line", ["now\tDEBUG\tcount", "now\tLEVEL(-2)\tcount", '{"level":"debug","msg":"a"}', "time=now level=DEBUG msg=a"]
)
def test_debug_lines_are_left_out(line):
    assert without_debug(shorten_stack_traces(f"{line}\nnow\tERROR\tbad DEBUG flag\n")) == "now  ERROR  bad DEBUG flag"


def test_a_long_log_line_keeps_its_error():
    [line] = timeline.log([(0, f'ERROR Reconciler error {{"keys": "{"x" * 300}", "error": "the cause"}}')], None, 0)
    assert "Reconciler error" in line and "the cause" in line and len(line) < 200


@pytest.mark.parametrize("quote", ['"', '\\"'])
def test_a_missing_definition_is_recognized(quote):
    line = 'no matches for kind "Awning" in version "shade.io/v1"'.replace('"', quote)
    assert missing_kinds(line) == [("Awning", "shade.io/v1")]


@pytest.mark.parametrize(("error", "build_count"), [("./main.go:3:2: undefined: x", 1), ("./kubesim_clock.go:3:2: no such package", 2)])
def test_only_an_error_of_the_clock_leads_to_a_second_build(monkeypatch, error, build_count):
    builds = []
    failed = subprocess.CompletedProcess([], 1, stderr=error)
    monkeypatch.setattr(build, "build_command", lambda *_: build.GoCommand([], {}))
    monkeypatch.setattr(subprocess, "run", lambda command, **_: builds.append(command) or failed)
    assert (build.build(["."], print), len(builds)) == (1, build_count)
