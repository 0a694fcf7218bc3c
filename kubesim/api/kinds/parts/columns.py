"""The ``kubectl get`` printer columns that most kinds have."""

from kubesim.api.kinds.contract import Column
from kubesim.api.kinds.parts.table import age_cell, name_cell

NAME = Column("Name", name_cell, format="name")
AGE = Column("Age", age_cell)
# Upstream's default table, for kinds without a printer of their own. It shows the creation timestamp instead of the relative ``AGE``.
NAME_AND_AGE = (NAME, Column("Created At", lambda obj, now_ns: obj["metadata"].get("creationTimestamp"), "date"))
