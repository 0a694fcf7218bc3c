"""Files as people save them, folders, kustomizations and charts."""

import bz2
import gzip
import io
import lzma
import shutil

import pytest

from kubesim import ManifestError
from kubesim.api.reading import files
from kubesim.workload.render import render
from kubesim.workload.sources import load


def config_map(name, more=""):
    return f"apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\n{more}"


def write(folder, texts):
    for name, text in texts.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def names(*sources, **options):
    return [item.object["metadata"]["name"] for item in load(*sources, render=render, **options).items]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be", "utf-32"])
@pytest.mark.parametrize("pack", [bytes, gzip.compress, bz2.compress, lzma.compress])
def test_encoding_and_compression_do_not_matter(tmp_path, encoding, pack):
    (tmp_path / "a").write_bytes(pack("a: café\r\n".encode(encoding)))
    assert files.read_text(tmp_path / "a") == "a: café\n"


@pytest.mark.parametrize(("word", "encoding"), [("café", "cp1252"), ("отдел", "cp1251"), ("部门", "gbk")])
def test_a_code_page_is_not_guessed(word, encoding):
    with pytest.raises(ManifestError, match="a.yaml:2: .* save it as UTF-8"):
        files.decode(f"a: b\nc: {word}\n".encode(encoding), "a.yaml")


def test_damage_within_a_character_is_not_blamed_on_the_encoding():
    def chunks():
        yield b"whole\ncut \xc3"
        raise ValueError("damaged")

    with pytest.raises(ValueError, match="^damaged"):
        list(files.text_blocks(chunks(), "a"))


def test_damaged_and_oversized_archives_are_refused(monkeypatch):
    packed = gzip.compress(b"a" * 5000)
    with pytest.raises(ManifestError, match="a.gz: the gzip data is damaged"):
        files.decode(packed[:-9], "a.gz")
    monkeypatch.setattr(files, "BYTES_MAX", 1000)
    with pytest.raises(ManifestError, match="too large"):
        files.decode(packed, "a.gz")


@pytest.mark.parametrize(("text", "hint"), [("```yaml\na: 1", "fence"), ("a:\n\tb: 1", "not tabs"), ("a:\u00a01\nb: 2", "no-break")])
def test_a_syntax_error_from_pasting_names_its_cause(text, hint):
    with pytest.raises(ManifestError, match=hint):
        files.parse_documents(text)


def test_generators_streams_and_one_line_json_are_sources():
    line = '{"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "d"}}'
    assert names((config_map(name) for name in "ab"), io.StringIO(config_map("c")), line) == list("abcd")


def test_what_a_folder_skips_is_named(tmp_path):
    write(tmp_path, {"a.yaml": config_map("a"), "off.yaml": "# off", "values.yaml": "a: 1", "._a.yaml": "\0", "sub/b.YML": config_map("b")})
    (tmp_path / "sub/loop").symlink_to(tmp_path)
    assert [each.source for each in load(tmp_path, render=render).warnings] == [str(tmp_path / "sub"), str(tmp_path / "values.yaml")]
    assert (names(tmp_path), names(tmp_path, recursive=True)) == (["a"], ["a", "b"])
    with pytest.raises(ManifestError, match="holds no objects"):
        names(tmp_path / "off.yaml")


OVERLAY = {
    "base/a.yaml": config_map("a"),
    "base/unlisted.yaml": config_map("unlisted"),
    "base/kustomization.yaml": "resources: [a.yaml]",
    "prod/kustomization.yaml": "resources: [../base]\nnamePrefix: prod-",
}


@pytest.mark.slow
def test_without_kubectl_only_a_plain_list_of_files_is_read(tmp_path, monkeypatch):
    write(tmp_path, OVERLAY)
    monkeypatch.setenv("PATH", str(tmp_path))
    assert names(tmp_path / "base") == ["a"]
    with pytest.raises(ManifestError, match="pass the output of `kubectl kustomize .*prod`"):
        names(tmp_path / "prod")


@pytest.mark.skipif(not shutil.which("kubectl"), reason="needs kubectl")
@pytest.mark.slow
def test_a_base_is_read_through_its_overlay(tmp_path):
    write(tmp_path, OVERLAY)
    assert names(tmp_path, recursive=True) == ["prod-a"]


@pytest.mark.skipif(not shutil.which("helm"), reason="needs helm")
def test_a_chart_is_rendered_without_its_tests(tmp_path):
    write(tmp_path, {"Chart.yaml": "{apiVersion: v2, name: a, version: 1.0.0}", "values.yaml": "name: mine"})
    hook = config_map("b", "  annotations: {helm.sh/hook: test}")
    write(tmp_path / "templates", {"a.yaml": config_map("{{ .Values.name }}"), "b.yaml": hook})
    assert names(tmp_path) == ["mine"]
    with pytest.raises(ManifestError, match="looks like a Helm template"):
        names(tmp_path / "templates")


@pytest.mark.parametrize(("file", "text"), [("kustomization.yaml", "namePrefix: a"), ("Chart.yaml", "name: a")])
def test_a_rendered_object_knows_its_folder(tmp_path, file, text):
    write(tmp_path, {file: text})
    (item,) = load(tmp_path, render=lambda *_, **__: config_map("a")).items
    assert (item.source, item.rendered_from) == (f"{tmp_path} (rendered)", str(tmp_path))
