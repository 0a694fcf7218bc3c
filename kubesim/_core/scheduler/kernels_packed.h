/* The loops around a user's score function, which reads and returns *packed* arrays: one item for each row of a set, in ascending order.
 *
 * For the rows {0, 2, 3}, the values [5, 9, 7, 7] pack to [5, 7, 7]. The highest of those is 7, and the best rows are {2, 3}.
 * A set of rows has one word for each *block* of 64 rows. kernels_body.h and instruction_sets.h define the macros. */

#define SPARSE_ROWS_MAX 8 /* so few rows of a block are faster to visit one by one than with vectors */

/* Copy the values of a set of `count` rows to a packed array. */
KERNEL void NAME(gather)(
    double *restrict packed, ptrdiff_t count, const double *restrict values, const uint64_t *rows, ptrdiff_t block_count
) {
    const double *end = packed + count;
    for (ptrdiff_t block = 0; block < block_count; block++, values += BLOCK_ROWS) {
        int size = __builtin_popcountll(rows[block]);
        if (size == BLOCK_ROWS) {
            UNROLLED for (int row = 0; row < BLOCK_ROWS; row += LANES) AT(packed, row) = AT(values, row);
            packed += BLOCK_ROWS;
        } else if (size > SPARSE_ROWS_MAX && end - packed >= size + LANES) { /* the last store goes beyond the block's items */
            uint64_t left = rows[block];
            _Pragma("GCC unroll 16") for (int row = 0; row < BLOCK_ROWS; row += LANES, left >>= LANES) {
                uint64_t lanes = left & ((1 << LANES) - 1);
                AT(packed, 0) = COMPRESS(AT(values, row), lanes);
                packed += __builtin_popcountll(lanes);
            }
        } else {
            for (uint64_t left = rows[block]; left; left &= left - 1) *packed++ = values[__builtin_ctzll(left)];
        }
    }
}

/* The highest item of a packed array, or NaN if any item is NaN. */
KERNEL double NAME(highest_packed)(const double *packed, ptrdiff_t count) {
    vec high[4] = {SPLAT(-INFINITY), SPLAT(-INFINITY), SPLAT(-INFINITY), SPLAT(-INFINITY)}; /* four, so that no maximum waits for another */
    mask is_nan = {0};
    ptrdiff_t item = 0;
    for (; item + 4 * LANES <= count; item += 4 * LANES) {
        UNROLLED for (int part = 0; part < 4; part++) {
            vec values = AT(packed, item + part * LANES);
            high[part] = HIGHER(values, high[part]);
            is_nan |= values != values;
        }
    }
    if (SIGNS(is_nan)) return NAN;
    high[0] = HIGHER(HIGHER(high[0], high[1]), HIGHER(high[2], high[3]));
    double highest = -INFINITY;
    for (int lane = 0; lane < LANES; lane++) highest = high[0][lane] > highest ? high[0][lane] : highest;
    for (; item < count; item++) {
        if (packed[item] != packed[item]) return NAN;
        highest = packed[item] > highest ? packed[item] : highest;
    }
    return highest;
}

/* Write the set of those `rows` whose item of a packed array of `count` items is at least `low`. */
KERNEL void NAME(rows_at_least_packed)(
    uint64_t *found, const uint64_t *rows, const double *packed, ptrdiff_t count, double low, ptrdiff_t block_count
) {
    const double *end = packed + count;
    for (ptrdiff_t block = 0; block < block_count; block++) {
        int size = __builtin_popcountll(rows[block]);
        uint64_t all_items = size == BLOCK_ROWS ? UINT64_MAX : ((uint64_t)1 << size) - 1;
        uint64_t items = 0; /* bit i is set if the block's i-th row is found */
        if (size > SPARSE_ROWS_MAX && end - packed >= BLOCK_ROWS) {
            items = NAME(rows_at_least)(packed, low) & all_items;
        } else {
            for (int item = 0; item < size; item++) items |= (uint64_t)(packed[item] >= low) << item;
        }
        packed += size;
        if (items == all_items || size == BLOCK_ROWS) {
            found[block] = size == BLOCK_ROWS ? items : rows[block];
            continue;
        }
        uint64_t word = 0;
        for (uint64_t left = rows[block]; items; left &= left - 1, items >>= 1) word |= left & -left & -(items & 1);
        found[block] = word;
    }
}

/* The highest value of some rows of one block, or -INFINITY without rows. These values are not packed, and none is NaN. */
KERNEL double NAME(highest_in_block)(const double *block_values, uint64_t rows) {
    mask lane_bits; /* 1, 2, 4, ...: shifted by a row, each lane picks its own bit out of the set's word */
    for (int lane = 0; lane < LANES; lane++) lane_bits[lane] = 1 << lane;
    mask word = (mask){0} + (int64_t)rows;
    vec high[2] = {SPLAT(-INFINITY), SPLAT(-INFINITY)};
    _Pragma("GCC unroll 16") for (int row = 0; row < BLOCK_ROWS; row += LANES) {
        vec values = SELECT((word & lane_bits << row) == 0, SPLAT(-INFINITY), AT(block_values, row));
        high[row / LANES % 2] = HIGHER(values, high[row / LANES % 2]);
    }
    high[0] = HIGHER(high[0], high[1]);
    double highest = -INFINITY;
    for (int lane = 0; lane < LANES; lane++) highest = high[0][lane] > highest ? high[0][lane] : highest;
    return highest;
}
