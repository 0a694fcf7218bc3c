"""Check an installed kubesim without extras: it has every file of the checkout's package, and its commands work.

Usage, in an empty folder outside the checkout: check_installation.py CHECKOUT
"""

import json
import subprocess
import sys
from importlib import import_module
from pathlib import Path

import kubesim
from kubesim.cli.main import COMMANDS

NOT_INSTALLED = {".c", ".h", ".pxd", ".pxi", ".pyc", ".so"}


def run(*arguments: str | Path) -> str:
    """The output of a successful kubesim command."""
    return subprocess.run([Path(sys.executable).with_name("kubesim"), *arguments], stdout=subprocess.PIPE, text=True, check=True).stdout


def main(checkout: Path) -> None:
    """Exit with an error at the first thing that is missing or wrong."""
    site = Path(kubesim.__file__).parents[1]
    assert site != checkout, "kubesim was imported from the checkout"
    files = [path.relative_to(checkout) for path in (checkout / "kubesim").rglob("*.*") if path.suffix not in NOT_INSTALLED]
    extensions = [import_module(".".join(path.with_suffix("").parts)) for path in files if path.suffix == ".pyx"]
    missing = [str(path) for path in files if path.suffix != ".pyx" and not (site / path).exists()]
    assert not missing, f"the wheel lacks {missing}"
    for module in ("kubesim.server.etcd.process", "kubesim.testing"):
        import_module(module)
    for command in COMMANDS:
        assert "Example" in run(command, "--help"), command
    assert json.loads(run("run", "--nodes", "1000", "--pods", "10000", "--json"))["pods"]["phases"] == {"Running": 10000}
    run("run", checkout / "examples" / "shop.yaml", "--report", "report.html")
    assert Path("report.html").stat().st_size
    print(f"package: {len(extensions)} extensions, {len(files)} files, 10,000 Pods Running")


if __name__ == "__main__":
    main(Path(sys.argv[1]).resolve())
