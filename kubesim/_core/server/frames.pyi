PREFACE: bytes
DATA: int
HEADERS: int
RST_STREAM: int
SETTINGS: int
PING: int
GOAWAY: int
END_STREAM: int
ACK: int
NO_ERROR: int
PROTOCOL_ERROR: int
INTERNAL_ERROR: int
REFUSED_STREAM: int
CANCEL: int
MAX_CONCURRENT_STREAMS: int
WINDOW_MAX: int
FRAME_BYTES_MAX: int

def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes: ...
def header_frames(stream: int, block: bytes) -> bytes: ...
