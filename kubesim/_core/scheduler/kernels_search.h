/* Find the nodes with the highest resource score without scoring every node exactly. kernels_body.h includes this file.
 * Each array has one row per node, and a row's "total" is its weighted score. A cheap float32 pass computes an upper bound of every total,
 * and only the rows whose bound reaches the best total so far are scored exactly. The best rows are the same as after a full pass.
 * For example, if the row with the highest bound has a total of 90, then groups of rows whose bounds are all below 90 are skipped.
 *
 * A block is BLOCK_ROWS consecutive rows, and a group is the rows of one float vector. The two resources are cpu and memory. The file is
 * compiled once per instruction set, which NAME appends to each name; kernels.h describes that macro and the other vector macros. */

#define fvec NAME(fvec)
#define fmask NAME(fmask)
#define GROUP_ROWS (2 * LANES)
#define FLOATS_AT(array, row) (*(fvec *)((array) + (row))) /* the vector of floats that begins at a row */
#define FABS(a) ((fvec)((fmask)(a) & INT32_MAX))
#define FSPLAT(x) ((fvec){0} + (float)(x))

typedef float fvec __attribute__((vector_size(8 * LANES), aligned(4)));
typedef int32_t fmask __attribute__((vector_size(8 * LANES), aligned(4)));

/* Write an upper bound of each row's total to `bounds`, and the highest bound of each block to `maxima`.
 * The bound is the formula of `common_case_resources` without its floors, which can only lower the total. It has two margins: half a
 * point for the floor of the balance score without the Pod, and SLACK, which is more than ten times the rounding error of float32. */
INLINE void NAME(bound_totals)(const Query *query, const Search *given, double *maxima, ptrdiff_t size) {
    const Search search = *given;
    const float SLACK = 0x1p-10f;
    const float cpu_request = query->balance[0].request, memory_request = query->balance[1].request;
    const int is_least = query->strategy == LEAST_ALLOCATED;
    /* The balance score is 100 - gap / 2, and the total counts half of its change, so each percent of gap is worth 0.25 points.
     * bound = slope * (the sum of the two utilizations) + gain * (how much the Pod reduces the gap between them) + offset */
    const float slope = query->allocation_weight * (is_least ? -0.5 : 0.5), gain = query->balance_weight * 0.25;
    const float offset = query->allocation_weight * ((is_least ? 100.0 : 0.0) + SLACK) + query->balance_weight * (0.5 + SLACK);
    for (ptrdiff_t start = 0; start < size; start += BLOCK_ROWS) {
        fvec high = FSPLAT(-INFINITY);
        for (ptrdiff_t row = start; row < start + BLOCK_ROWS; row += GROUP_ROWS) {
            /* The utilization of each resource in percent, first without the Pod and then with it.
             * `search.percent` is the percentage of the node that one unit of the resource amounts to. */
            fvec cpu = FLOATS_AT(search.used[0], row), memory = FLOATS_AT(search.used[1], row);
            fvec gap_before = FABS(cpu - memory);
            cpu += FLOATS_AT(search.percent[0], row) * cpu_request;
            memory += FLOATS_AT(search.percent[1], row) * memory_request;
            fvec gap_after = FABS(cpu - memory);
            fvec bound = (cpu + memory) * slope + ((gap_before - gap_after) * gain + offset);
            fmask is_feasible = FHIGHER(cpu, memory) < FSPLAT(100.0f + SLACK);
            /* Each of `masks` is a filter's result, with a nonzero byte for each rejected row. */
            for (int index = 0; index < search.mask_count; index++) is_feasible &= NARROW(search.masks[index] + row) == 0;
            /* Setting all bits makes the bound of an infeasible row NaN, which loses every comparison. */
            bound = (fvec)((fmask)bound | ~is_feasible);
            FLOATS_AT(search.bounds, row) = bound;
            high = FHIGHER(bound, high);
        }
        float maximum = high[0];
        for (int lane = 1; lane < GROUP_ROWS; lane++) maximum = high[lane] > maximum ? high[lane] : maximum;
        *maxima++ = maximum;
    }
}

/* Score the rows of a block whose bound reaches `threshold`, and return the highest total. Groups without such a row get -INFINITY. */
INLINE double NAME(score_block)(const Query *query, const Search *search, double *totals, ptrdiff_t start, double threshold) {
    for (ptrdiff_t row = start; row < start + BLOCK_ROWS; row += GROUP_ROWS) {
        int may_win = ANY(FLOATS_AT(search->bounds, row) >= FSPLAT(threshold));
        if (may_win) NAME(common_case_resources)(query, totals, row, row + GROUP_ROWS);
        else AT(totals, row) = AT(totals, row + LANES) = INFEASIBLE; /* a group spans two vectors of doubles */
    }
    for (int index = 0; index < search->mask_count; index++) NAME(reject)(totals + start, search->masks[index] + start, BLOCK_ROWS);
    double maximum;
    NAME(block_maxima)(totals + start, &maximum, BLOCK_ROWS);
    return maximum;
}

/* Write the exact totals of the best rows to `totals`, and the highest total of each block to `maxima`. Blocks that cannot win may get
 * a lower value. Unless search->needs_ties is set, only the first of several best rows is guaranteed. */
static TARGET void NAME(search)(const Query *query, const Search *search, double *totals, double *maxima, ptrdiff_t size) {
    ptrdiff_t top = 0, block_count = size / BLOCK_ROWS;
    NAME(bound_totals)(query, search, maxima, size);
    for (ptrdiff_t block = 1; block < block_count; block++) top = maxima[block] > maxima[top] ? block : top;
    if (maxima[top] == -INFINITY) return; /* no row is feasible */
    /* Score the row with the highest bound. Its exact total is a threshold that the best row must reach. */
    double threshold = NAME(score_block)(query, search, totals, top * BLOCK_ROWS, maxima[top]);
    for (ptrdiff_t block = 0; block < block_count; block++) {
        int is_candidate = maxima[block] >= threshold && maxima[block] > -INFINITY;
        maxima[block] = is_candidate ? NAME(score_block)(query, search, totals, block * BLOCK_ROWS, threshold) : -INFINITY;
        /* Unless ties are needed, a later block must be strictly better. Totals are integers, so adding 1 expresses that. */
        if (maxima[block] >= threshold) threshold = maxima[block] + !search->needs_ties;
    }
}

#undef fvec
#undef fmask
#undef GROUP_ROWS
#undef FLOATS_AT
#undef FABS
#undef FSPLAT
