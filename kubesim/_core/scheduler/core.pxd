# Declarations for core.pyx: what compiled code outside the scheduler may use of an engine. It gets this object as ``engine.core``.
cimport cython

from kubesim._core.scheduler.cache cimport Cache
from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.gpus cimport GpuColumns
from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.residents cimport PodAccounting
from kubesim._core.scheduler.undo cimport UndoLog


@cython.final
cdef class EngineCore:
    cdef readonly Rows rows                    # allocatable and used resources
    cdef readonly GpuColumns gpus              # the free part of each GPU
    cdef readonly Cache cache                  # bound and assumed Pods by uid
    cdef readonly PodAccounting pod_accounting  # adds a Pod without host ports or volumes to a row, or removes it
    cdef readonly UndoLog undo_log             # reverts the changes of a trial
    cdef readonly ChangeLog node_log           # the rows whose Node changed
    cdef readonly ChangeLog start_log          # whoever sets a Pod's start time appends its row, so that preemption sees it
    cdef readonly object gangs                 # the members of each gang
