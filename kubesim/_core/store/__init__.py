"""The MVCC store: records, the key index and the revision log."""
