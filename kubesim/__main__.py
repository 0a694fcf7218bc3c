"""``python -m kubesim`` is the command ``kubesim``."""

import sys

if __name__ == "__main__":
    try:
        from kubesim.cli.main import entry
    except KeyboardInterrupt:  # Ctrl-C during the import: exit with the usual status for SIGINT, without a traceback
        sys.exit(130)
    entry()
