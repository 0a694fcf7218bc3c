"""Type stubs for the key index of the MVCC store. The .pyx file of the same name has the documentation."""

class KeyIndex:
    def check(self) -> None: ...
