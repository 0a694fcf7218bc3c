# Declarations for relations.pyx, which plans the steps of topology spread, Pod affinity and image locality for a Pod.
cimport cython
from libc.stdint cimport int64_t

from kubesim._core.scheduler.changes cimport ChangeLog
from kubesim._core.scheduler.placement cimport Rows
from kubesim._core.scheduler.pod_counts cimport PodCounts
from kubesim._core.scheduler.pods cimport PodInfo


@cython.final
cdef class Relations:
    cdef readonly tuple filters, scores  # the steps
    # The same filters as the rules of limits (limits.pyx): the Pod's DoNotSchedule constraints, its required terms, and the required
    # anti-affinity terms of other Pods that select it.
    cdef tuple spread_rules, term_rules, repelling_rules
    # What the plan is valid for, besides the spec:
    cdef object namespace, labels, owners
    cdef int64_t version      # the result of ``current_version``
    cdef int64_t term_epoch   # that of the Pod index when ``term_count`` was last confirmed
    cdef Py_ssize_t term_count  # how many known terms may select the Pod; it only grows within a version

    cdef tuple limit_rules(self)


@cython.final
cdef class RelationPlanner:
    cdef object source          # a ``RelationSource``, which describes the profile and builds topologies
    cdef object table, objects
    cdef Rows rows
    cdef PodCounts index
    cdef ChangeLog node_log
    cdef dict services          # the selectors of all Services
    cdef bint filters_spread, filters_affinity
    cdef int64_t spread_weight, affinity_weight, image_weight  # 0 if the plugin does not score
    cdef tuple default_constraints
    cdef bint defaults_need_all_keys
    cdef int64_t hard_affinity_weight
    cdef bint ignores_existing_preferences
    cdef dict plans             # parsed spec -> Relations
    cdef dict topologies
    cdef int64_t nodes_version  # the state of the nodes for which ``topologies`` is valid

    cpdef Relations plan(self, PodInfo info)
