# Build the ``Failure`` of a Pod that fits on no node. cycle.pyx includes this file.
#
# Many waiting Pods fail for the same reasons. Unless preemption finds a node, or the Pod has a nomination, they share one ``Failure``.

cdef enum:
    FAILURES_MAX = 256  # for each set of node rules; shrinks to 1


cdef Failure failure_of(CycleInputs inputs, PodInfo info):
    """Return a Pod's ``Failure``, from the cache if possible; None if the Python cycle must build it."""
    cdef CachedRules rules = inputs.rules_without_devices(info)
    if rules is None:
        return None
    cdef NodeFits fits = complete_fits(inputs, rules, info)
    if fits is None:
        return None
    if fits.feasible_count:
        return inputs.give_up(OTHER)
    if rules.messages is None:
        rules.messages = inputs.source.failure_messages(info)
        rules.failures = {}
    if not rules.messages.node_count:
        return inputs.give_up(NO_NODES)
    if fits.counts[CANDIDATE_BIT] or info.nominated_name():
        return new_failure(inputs, info, fits, rules.messages)
    cdef object key = failure_key(fits)
    if not fits.preempts:  # the message then says why the Pod may not preempt
        key = (key, inputs.post_filter.refusal(info))
    cdef Failure failure = rules.failures.get(key)
    if failure is None:
        failure = new_failure(inputs, info, fits, rules.messages)
        if failure is not None:
            evict_if_full(rules.failures, FAILURES_MAX)
            rules.failures[key] = failure
    return failure


cdef Failure new_failure(CycleInputs inputs, PodInfo info, NodeFits fits, FailureMessages messages):
    """Run PostFilter, and build the message; None if the Python cycle must do so."""
    cdef Failure failure = Failure.__new__(Failure)
    failure.plugins = messages.plugins(fits)
    failure.reasons = messages.reasons(fits)
    failure.victims = ()
    failure.lacks_resources = lacks_resources(fits)
    failure.post_filter_message = inputs.post_filter.run(inputs.availability, info, fits, messages, failure)
    if failure.post_filter_message is None:
        return inputs.give_up(OTHER)
    failure.message = messages.filters_message(fits)
    if failure.post_filter_message:
        failure.message = f"{failure.message} {failure.post_filter_message}"
    return failure


cdef inline bint lacks_resources(NodeFits fits) noexcept:
    """Return whether the requests alone fit on no node, not even after preemption."""
    if fits.feasible_count or fits.counts[CANDIDATE_BIT]:
        return False
    return not fits.gpu_need and fits.limits is None  # otherwise a shared GPU or a limit may be the cause


cdef NodeFits complete_fits(CycleInputs inputs, CachedRules rules, PodInfo info):
    """Return the verdicts of all of a Pod's filters, including its limits (limits.pyx); None if the Python cycle must run them."""
    cdef NodeFits fits = inputs.node_fits_for(rules, info, None, must_compute=True)
    if fits is None:
        return None
    # A node is rejected by its first failing filter, so the limits that come after the resource filter cannot change this result.
    if lacks_resources(fits) and not info.facts.features & PLUGIN_FEATURES:
        return fits
    cdef tuple limit_rules = inputs.limit_rules_of(info)
    if limit_rules is None:
        return None
    if not limit_rules:
        return fits
    return inputs.node_fits_for(rules, info, inputs.limits_for(limit_rules), must_compute=True)


cdef bytes failure_key(NodeFits fits):
    """Return a cache key with everything that a failure's messages depend on, apart from the node rules and the Pod's nomination."""
    # The key has a header, the column of each requested resource, and a word for each verdict bit that occurs, with its number of nodes.
    cdef uint32_t words[1 + AMOUNTS_MAX + VERDICT_BITS]
    cdef Py_ssize_t index, count = 1 + fits.demand.size
    cdef uint32_t flags = (fits.limits is not None) << 2 | (fits.gpu_need != 0) << 1 | (fits.preempts != 0)
    words[0] = fits.demand.size << 3 | flags
    for index in range(fits.demand.size):
        words[1 + index] = fits.demand.columns[index]
    for index in range(FIRST_LIMIT_BIT if fits.limits is None else VERDICT_BITS):
        if fits.counts[index]:
            words[count] = fits.counts[index] * VERDICT_BITS + index
            count += 1
    return (<char *> words)[: count * sizeof(uint32_t)]
