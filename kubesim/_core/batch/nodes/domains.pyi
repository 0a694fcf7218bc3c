import numpy as np
from numpy.typing import NDArray

class Domains:
    def __init__(
        self, label_J: NDArray[np.int64], segment_size_J: NDArray[np.int64], size_J: NDArray[np.int64], domain_LN: NDArray[np.int32]
    ) -> None: ...
    def set_nodes(self, domain_LN: NDArray[np.int32]) -> None: ...
