# The filter steps that the compiled cycle creates for each Pod: for shared GPUs, and for nominated Pods. cycle.pyx includes this file.


@cython.final
cdef class GpuFilter(Step):
    """Rejects the rows whose GPUs cannot provide ``need``, which is in thousandths of a GPU.

    ``gpus.largest_N`` is the largest GPU request that fits on each row.
    """

    cdef GpuColumns gpus
    cdef int64_t need

    cdef int apply(self, Scan scan) except -1:
        self.gpus.sync()
        scan.check_row_count(self.gpus.largest_N.shape[0])
        scan.kernels.keep_at_least(scan.feasible, &self.gpus.largest_N[0], self.need, scan.block_count)
        return 0


@cython.final
cdef class NominatedFilter(Step):
    """Applies ``fits``, and then rejects the rows that violate ``limits`` once their nominated Pods are counted. O(nominated nodes)."""

    cdef NodeFits fits  # computed without limits
    cdef Limits limits
    cdef AvailabilityCache availability

    cdef int apply(self, Scan scan) except -1:
        cdef Py_ssize_t row
        cdef list nominated
        self.fits.apply(scan)
        for name in self.availability.nominator.by_node:
            row = self.availability.nominator.row_of.get(name, NO_ROW)
            if 0 <= row < scan.size and has_row(scan.feasible, row):
                nominated = self.availability.nominated_on(row, self.fits.priority)
                if self.limits.reasons(row, None, nominated):
                    remove_row(scan.feasible, row)
        return 0


cdef Step nominated_step(CycleInputs inputs, CachedRules rules, PodInfo info):
    """Return one filter that applies the node rules and accounts for nominated Pods; None if the Python cycle must do that."""
    cdef NodeFits fits = inputs.node_fits_for(rules, info, None, must_compute=True)
    if fits is None or not fits.feasible_count:
        return fits
    cdef tuple limit_rules = inputs.limit_rules_of(info)
    if limit_rules is None:
        return None
    if not limit_rules:
        return fits
    cdef Limits limits = inputs.limits_for(limit_rules)
    if limits.is_local:
        return inputs.node_fits_for(rules, info, limits, must_compute=True)
    # Each placed Pod may change these limits on all rows, so cached verdicts would not last.
    cdef NominatedFilter step = NominatedFilter.__new__(NominatedFilter)
    step.fits = fits
    step.limits = limits
    step.availability = inputs.availability
    return step


cdef tuple filter_steps(CycleInputs inputs, FixedPlan plan, Step for_nominated, PodInfo info):
    """Return the filters that a ``Scan`` must apply after its resource filter.

    If any Pod is nominated, the only filter is ``for_nominated``, the result of ``nominated_step``. If that is None, so is the result.
    """
    if len(inputs.availability.nominator):
        return None if for_nominated is None else (for_nominated,)
    cdef int64_t need = inputs.gpu_need(info)
    if not need:
        return plan.filters
    cdef GpuFilter step = GpuFilter.__new__(GpuFilter)
    step.gpus = inputs.gpus
    step.need = need
    return plan.filters + (step,)


cdef Scan filtered_scan(CycleInputs inputs, PodInfo info):
    """Run all filters for a Pod, and return the ``Scan``, with its ``feasible`` rows; None if the Python cycle is needed."""
    cdef CachedRules rules = inputs.rules_of(info)
    if rules is None or info.facts.features & PLUGIN_FEATURES:
        return None
    cdef FixedPlan plan = inputs.plan_for(rules, info)
    if plan is None:
        return None
    cdef Step step = nominated_step(inputs, rules, info) if len(inputs.availability.nominator) else None
    cdef tuple filters = filter_steps(inputs, plan, step, info)
    cdef Relations relations = inputs.planner.plan(info)
    # ``start`` takes the requests to score and the requests that must fit, which are the same here.
    if filters is None or not plan.scan.start(info.facts.demand, info.facts.demand):
        return None
    plan.scan.apply(filters + relations.filters)
    return plan.scan
