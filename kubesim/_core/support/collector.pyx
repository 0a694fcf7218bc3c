"""What the collector of cycles calls before and after each collection.

Compiled not for speed: what is raised in such a callback is lost, and between two lines of Python a Ctrl-C may be raised at any time.
"""

from gc import freeze


cdef class Sample:
    """A callback that lets the collector see one batch of young objects in ``unseen_batches + 1``, and every one while there is garbage.

    After a young collection that freed no more than ``garbage_few_objects``, the next batches are set aside unseen (``gc.freeze`` costs nothing).
    """

    cdef Py_ssize_t unseen_batches, garbage_few_objects, unseen

    def __init__(self, Py_ssize_t unseen_batches, Py_ssize_t garbage_few_objects):
        self.unseen_batches = unseen_batches
        self.garbage_few_objects = garbage_few_objects
        self.unseen = 0

    def __call__(self, str phase, dict info):
        if info["generation"]:
            return
        if phase == "start":
            if self.unseen:
                freeze()  # the collection that follows finds nothing to look at
        elif self.unseen:
            self.unseen -= 1
        elif info["collected"] <= self.garbage_few_objects:
            self.unseen = self.unseen_batches
