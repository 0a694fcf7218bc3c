"""Records small cases of scheduling on a real apiserver and scheduler, for ``tests/recordings/versions``."""
