/* zlib's CRC-32, with carry-less multiplication where the processor has it. A "state" is the complement of a checksum. */
#include <stddef.h>
#include <stdint.h>

static uint32_t crc_table[256];

static void crc_build_table(void) {
    for (uint32_t byte = 0; byte < 256; byte++) {
        uint32_t state = byte;
        for (int bit = 0; bit < 8; bit++) state = state >> 1 ^ (state & 1 ? 0xEDB88320 : 0);
        crc_table[byte] = state;
    }
}

static uint32_t crc_by_bytes(const char *data, size_t size, uint32_t crc) {
    uint32_t state = ~crc;
    for (size_t i = 0; i < size; i++) state = state >> 8 ^ crc_table[(uint8_t)(state ^ data[i])];
    return ~state;
}

#if defined(__x86_64__) && defined(__linux__)
#include <wmmintrin.h>
#define crc_can_fold() __builtin_cpu_supports("pclmul")

/* Modulo the polynomial, a block of 16 bytes times x^128 fits into 16 bytes again, and so can be added to the next block. */
__attribute__((target("pclmul"))) static uint32_t crc_by_folding(const char *data, size_t size, uint32_t crc) {
    if (size < 16) return crc_by_bytes(data, size, crc);
    const __m128i factors = _mm_set_epi64x(0xCCAA009E, 0x1751997D0); /* x^96 and x^160, reduced and bit-reflected */
    __m128i sum = _mm_loadu_si128((const __m128i *)data) ^ _mm_cvtsi32_si128((int)~crc);
    size_t at = 16;
    for (; at + 16 <= size; at += 16) {
        __m128i block = _mm_loadu_si128((const __m128i *)(data + at));
        sum = block ^ _mm_clmulepi64_si128(sum, factors, 0x00) ^ _mm_clmulepi64_si128(sum, factors, 0x11);
    }
    char folded[16];
    _mm_storeu_si128((__m128i *)folded, sum);
    return crc_by_bytes(data + at, size - at, crc_by_bytes(folded, 16, UINT32_MAX));
}
#else
#define crc_can_fold() 0
#define crc_by_folding crc_by_bytes
#endif
