from typing import Any

ITEM: int
OWN_ITEM: int
IN_CLASS: int
IN_TYPE: int
CODE: int
CELL: int
ATTRIBUTE: int
RESULT: int
ITEMS: int
BYTES: int
ABSENT: object

class Guards:
    def assume(self, kind: int, owner: object, key: str | None = None) -> Any: ...
    def hold(self) -> bool: ...
