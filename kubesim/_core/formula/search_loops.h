/* Find the best rows of a tree: score its leaves from the highest upper bound down, until no other can reach the best score.
 * A set of slots, or of a group's leaves, is one word. Arrays can be read up to the next multiple of STEP. loops_body.h includes this. */

/* The set of those of the first items for which `test` holds, which is in terms of the vector `values`. It may have surplus items too. */
#define ITEMS_WHERE(items, count, test) ({ \
    uint64_t found = 0; \
    for (ptrdiff_t start = 0; start < (count); start += STEP) { \
        uint64_t part = 0; \
        EACH_VECTOR(item) { \
            vec values = AT(items, start + item); \
            part |= SIGNS(test) << item; \
        } \
        found |= part << start; \
    } \
    found; \
})
#define FIRST_ITEMS(count) (UINT64_MAX >> (SLOTS - (count)))

INLINE double NAME(highest_lane)(vec values) {
    double highest = values[0];
    for (int lane = 1; lane < LANES; lane++) highest = values[lane] > highest ? values[lane] : highest;
    return highest;
}

/* The highest of the items of a set, or -inf. It ignores NaN. */
INLINE double NAME(highest_of)(const double *items, ptrdiff_t count, uint64_t set) {
    mask lane_bits;
    for (int lane = 0; lane < LANES; lane++) lane_bits[lane] = 1 << lane;
    vec high[2] = {SPLAT(-INFINITY), SPLAT(-INFINITY)}; /* two, so that a maximum need not wait for the last */
    for (ptrdiff_t start = 0; start < count; start += STEP) {
        mask word = (mask){0} + (int64_t)(set >> start);
        EACH_VECTOR(item) {
            vec values = NAN_IF((word & lane_bits << item) == 0, AT(items, start + item));
            high[item / LANES % 2] = HIGHER(values, high[item / LANES % 2]);
        }
    }
    return NAME(highest_lane)(HIGHER(high[0], high[1]));
}

/* Write the lowest and the highest of some items; inf and -inf if there are none. */
KERNEL void NAME(extremes)(const double *items, ptrdiff_t count, double *low, double *high) {
    vec lows = SPLAT(INFINITY), highs = SPLAT(-INFINITY), positions;
    for (int lane = 0; lane < LANES; lane++) positions[lane] = lane;
    for (ptrdiff_t start = 0; start < count; start += STEP) {
        EACH_VECTOR(item) {
            vec values = NAN_IF(positions + (double)item >= (double)(count - start), AT(items, start + item));
            lows = LOWER(values, lows);
            highs = HIGHER(values, highs);
        }
    }
    *low = -NAME(highest_lane)(-lows);
    *high = NAME(highest_lane)(highs);
}

INLINE int NAME(is_allowed)(const Tree *tree, const Leaf *leaf, int slot, const uint64_t *allowed_B) {
    if (!leaf->equal_count) return allowed_B[leaf->rows[slot] >> 6] >> (leaf->rows[slot] & 63) & 1;
    for (ptrdiff_t block = 0; block < tree->block_count; block++)
        if (leaf->equal_B[block] & allowed_B[block]) return 1;
    return 0;
}

INLINE uint64_t NAME(allowed_slots)(const Tree *tree, const Leaf *leaf, uint64_t slots, const uint64_t *allowed_B) {
    uint64_t allowed = 0;
    for (; slots; slots &= slots - 1) {
        int slot = __builtin_ctzll(slots);
        allowed |= (uint64_t)NAME(is_allowed)(tree, leaf, slot, allowed_B) << slot;
    }
    return allowed;
}

/* Score a leaf, and note its rows if they are the best so far. Return HAS_NAN if that is the score of a feasible row, and otherwise 0. */
KERNEL int NAME(visit)(const Tree *tree, Search *search, ptrdiff_t number) {
    const Leaf *leaf = tree->leaves + number;
    const double *fields = tree->values + number * tree->field_count * SLOTS;
    ptrdiff_t size = leaf->size;
    uint64_t slots = size ? FIRST_ITEMS(size) : 0;
    search->visit_count++;
    for (const Filter *filter = search->filters; filter < search->filters + search->filter_count; filter++)
        slots &= ITEMS_WHERE(fields + filter->field * SLOTS, size, values >= filter->request);
    if (!slots) return 0;
    search->scored_count += size;
    const double *scores = NAME(run_program)(search->score, fields, SLOTS, size);
    for (;;) { /* at most twice. Nearly always the best rows are allowed, so that the others need no check */
        double highest = HIGHER(SPLAT(NAME(highest_of)(scores, size, slots)), SPLAT(search->best))[0];
        uint64_t top = slots & ITEMS_WHERE(scores, size, ~(values < highest)); /* with any NaN */
        if (!top) return 0;
        search->tied_count += __builtin_popcountll(top);
        if (NAME(allowed_slots)(tree, leaf, top, search->allowed_B) != top) {
            slots = NAME(allowed_slots)(tree, leaf, slots, search->allowed_B);
            search->tied_count += size;
            continue;
        }
        for (uint64_t left = top; left; left &= left - 1)
            if (isnan(scores[__builtin_ctzll(left)])) return HAS_NAN;
        if (highest > search->best) search->tie_count = 0;
        search->best = highest;
        search->ties[search->tie_count++] = (Tie){leaf, top};
        return 0;
    }
}

/* Write the upper bounds of a group's leaves, with NaN for those without room. Return the highest, or -inf. */
INLINE double NAME(find_upper_bounds)(const Tree *tree, const Search *search, ptrdiff_t first, ptrdiff_t size) {
    const double *boxes = tree->boxes + first * 2 * tree->field_count;
    const double *found = NAME(run_program)(search->upper_bound, boxes, SLOTS, size);
    vec high = SPLAT(-INFINITY);
    for (ptrdiff_t start = 0; start < size; start += STEP) {
        mask lacks_room[STEP / LANES] = {{0}};
        for (const Filter *filter = search->filters; filter < search->filters + search->filter_count; filter++)
            EACH_VECTOR(item) lacks_room[item / LANES] |= AT(boxes + (2 * filter->field + 1) * SLOTS, start + item) < filter->request;
        EACH_VECTOR(item) {
            vec upper_bounds = NAN_IF(lacks_room[item / LANES], LOWER(AT(found, start + item), SPLAT(INFINITY)));
            AT(search->upper_bounds + first, start + item) = upper_bounds;
            high = HIGHER(upper_bounds, high);
        }
    }
    return NAME(highest_lane)(high);
}

/* Visit the leaves. For each group, `tops` has the highest upper bound that it has left, or NaN. */
INLINE int NAME(visit_by_upper_bound)(const Tree *tree, Search *search) {
    ptrdiff_t group_count = (tree->leaf_count + SLOTS - 1) / SLOTS;
    ptrdiff_t last_size = tree->leaf_count - (group_count - 1) * SLOTS;
    double *tops = search->tops;
    for (ptrdiff_t group = 0; group < group_count; group++)
        tops[group] = NAME(find_upper_bounds)(tree, search, group * SLOTS, group + 1 < group_count ? SLOTS : last_size);
    for (;;) {
        ptrdiff_t group = -1;
        double top = search->best;
        for (ptrdiff_t other = 0; other < group_count; other++) {
            group = tops[other] >= top ? other : group;
            top = tops[other] >= top ? tops[other] : top;
        }
        if (group < 0) return 0;
        ptrdiff_t size = group + 1 < group_count ? SLOTS : last_size;
        const double *upper_bounds = search->upper_bounds + group * SLOTS;
        uint64_t leaves = ITEMS_WHERE(upper_bounds, size, values == top);
        vec next = SPLAT(-INFINITY);
        for (ptrdiff_t start = 0; start < size; start += STEP)
            EACH_VECTOR(item) next = HIGHER(NAN_IF(AT(upper_bounds, start + item) >= top, AT(upper_bounds, start + item)), next);
        tops[group] = top == -INFINITY ? NAN : NAME(highest_lane)(next);
        for (; leaves; leaves &= leaves - 1)
            if (NAME(visit)(tree, search, group * SLOTS + __builtin_ctzll(leaves)) == HAS_NAN) return HAS_NAN;
    }
}

/* Write the rows of all ties to a set, and return their number. */
INLINE ptrdiff_t NAME(collect_ties)(const Tree *tree, const Search *search, uint64_t *restrict best_B) {
    ptrdiff_t count = 0;
    memset(best_B, 0, tree->block_count * sizeof(uint64_t));
    for (const Tie *tie = search->ties; tie < search->ties + search->tie_count; tie++) {
        const Leaf *leaf = tie->leaf;
        for (ptrdiff_t block = 0; leaf->equal_count && block < tree->block_count; block++) {
            uint64_t rows = leaf->equal_B[block] & search->allowed_B[block];
            best_B[block] |= rows;
            count += __builtin_popcountll(rows);
        }
        for (uint64_t slots = leaf->equal_count ? 0 : tie->slots; slots; slots &= slots - 1, count++) {
            int32_t row = leaf->rows[__builtin_ctzll(slots)];
            best_B[row >> 6] |= (uint64_t)1 << (row & 63);
        }
    }
    return count;
}

/* Return the number of the best rows, or HAS_NAN. Write a single one to `row`, and several to `best_B`. */
KERNEL ptrdiff_t NAME(search_tree)(const Tree *tree, Search *search, uint64_t *best_B, ptrdiff_t *row) {
    search->best = -INFINITY;
    search->tie_count = 0;
    if ((tree->leaf_count == 1 ? NAME(visit)(tree, search, 0) : NAME(visit_by_upper_bound)(tree, search)) == HAS_NAN) return HAS_NAN;
    if (!search->tie_count) return 0;
    const Tie *tie = search->ties;
    if (search->tie_count == 1 && !tie->leaf->equal_count && !(tie->slots & (tie->slots - 1))) {
        *row = tie->leaf->rows[__builtin_ctzll(tie->slots)];
        return 1;
    }
    ptrdiff_t count = NAME(collect_ties)(tree, search, best_B);
    if (count == 1) {
        ptrdiff_t block = 0;
        while (!best_B[block]) block++;
        *row = block * 64 + __builtin_ctzll(best_B[block]);
    }
    return count;
}
