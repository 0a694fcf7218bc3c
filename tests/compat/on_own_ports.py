"""Run ``check.py`` with the ports of ``tests/ports.py``.

``check.py`` itself lets the system choose a port, and releases it. Another test could then get that port before the server binds it.
"""

import sys
from pathlib import Path

if __name__ == "__main__":
    sys.path.insert(0, str(Path(__file__).resolve().parents[2]))
    from tests import ports
    from tests.compat import check

    check.free_port = ports.free_port
    sys.exit(check.main())
