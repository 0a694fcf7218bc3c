"""etcd's range, put and delete requests, and their responses. ``_core/etcd/executor.pyx`` executes them."""

from kubesim._core.etcd.kv_types import DeleteRequest, DeleteResponse, PutRequest, PutResponse, RangeRequest, RangeResponse

__all__ = ["DeleteRequest", "DeleteResponse", "PutRequest", "PutResponse", "RangeRequest", "RangeResponse"]
