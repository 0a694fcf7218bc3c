"""Run ``check.py`` with the ports of ``tests/ports.py``.

The checker asks the system for each port, which may hand it out again before the server has bound it.
"""

import sys
from pathlib import Path

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
    from tests import ports
    from tests.compat import check

    check.free_port = ports.free_port
    sys.exit(check.main())
