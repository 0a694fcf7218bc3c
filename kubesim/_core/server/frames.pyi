"""Type stubs for the frames of HTTP/2. The .pyx file of the same name has the documentation."""

PREFACE: bytes
DATA: int
HEADERS: int
PRIORITY: int
RST_STREAM: int
SETTINGS: int
PUSH_PROMISE: int
PING: int
GOAWAY: int
WINDOW_UPDATE: int
CONTINUATION: int
END_STREAM: int
ACK: int
END_HEADERS: int
PADDED: int
HAS_PRIORITY: int
NO_ERROR: int
PROTOCOL_ERROR: int
INTERNAL_ERROR: int
FLOW_CONTROL_ERROR: int
STREAM_CLOSED: int
FRAME_SIZE_ERROR: int
REFUSED_STREAM: int
CANCEL: int
COMPRESSION_ERROR: int
ENHANCE_YOUR_CALM: int
HEADER_TABLE_SIZE: int
MAX_CONCURRENT_STREAMS: int
WINDOW_DEFAULT: int
WINDOW_MAX: int
STREAM_WINDOW: int
CONNECTION_WINDOW: int
FRAME_BYTES_MAX: int

def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes: ...
def header_frames(stream: int, block: bytes) -> bytes: ...
