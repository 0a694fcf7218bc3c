//go:build linux && amd64

// Package early replaces the clock before any package that can read it is initialized.
//
// Go initializes packages in the order of their paths, as far as imports allow. This one imports only what package time imports, so it
// comes before time and all its importers, provided that the module's path sorts before "time".
//
// time.Now and all timers read the clock through one function pointer of the runtime. The new clock runs at 1/1024 of the real speed, and
// jumps when kubesim says so. It must not stand still: the runtime's own timeouts have to expire, and a deadline has to be in the past
// once its timer has fired.
package early

import (
	"runtime"
	"sync/atomic"
	"syscall"
	"unsafe"
)

//go:linkname clockPointer runtime.vdsoClockgettimeSym
var clockPointer uintptr

//go:linkname Nanotime runtime.nanotime
func Nanotime() int64

//go:linkname NextTimer runtime.timeSleepUntil
func NextTimer() int64

// Clock is read by the machine code below.
var Clock struct {
	real   uintptr // the kernel's clock_gettime
	Offset int64   // monotonic time = real monotonic time >> slowdown + Offset
	Epoch  int64   // wall time = monotonic time + Epoch
}

var (
	Failure    = "kubesim has not started it" // why the clock is not replaced
	IsFollowed int32                          // set once package clock has taken over
)

const slowdown = 10

// stub is int clock_gettime(clockid_t clock, struct timespec *result), in the C calling convention: DI is the clock, SI the result. The
// runtime calls it on the system stack, for CLOCK_REALTIME (0) and CLOCK_MONOTONIC (1). It is machine code, because the go command cannot
// assemble a file in a package that exists only in an overlay.
var stub = [...]byte{
	0x53,                               // PUSHQ BX
	0x48, 0xbb, 0, 0, 0, 0, 0, 0, 0, 0, // MOVQ  $Clock, BX
	0x57,             // PUSHQ DI
	0x56,             // PUSHQ SI
	0xbf, 1, 0, 0, 0, // MOVL  $1, DI
	0xff, 0x13, //       CALL  *real(BX)
	0x5e,                                     // POPQ  SI
	0x5f,                                     // POPQ  DI
	0x48, 0x69, 0x06, 0x00, 0xca, 0x9a, 0x3b, // IMULQ $1e9, seconds(SI), AX
	0x48, 0x03, 0x46, 8, //        ADDQ  nanoseconds(SI), AX
	0x48, 0xc1, 0xe8, slowdown, // SHRQ  $slowdown, AX
	0x48, 0x03, 0x43, 8, //        ADDQ  Offset(BX), AX
	0x85, 0xff, //                 TESTL DI, DI
	0x75, 4, //                    JNE   past the next instruction
	0x48, 0x03, 0x43, 16, //       ADDQ  Epoch(BX), AX
	0x31, 0xd2, //                 XORL  DX, DX
	0xb9, 0x00, 0xca, 0x9a, 0x3b, // MOVL $1e9, CX
	0x48, 0xf7, 0xf1, //           DIVQ  CX
	0x48, 0x89, 0x06, //           MOVQ  AX, seconds(SI)
	0x48, 0x89, 0x56, 8, //        MOVQ  DX, nanoseconds(SI)
	0x31, 0xc0, //                 XORL  AX, AX
	0x5b, // POPQ  BX
	0xc3, // RET
}

const stubAddressOffset = 3

func init() {
	text, _ := syscall.Getenv("KUBESIM_CLOCK_START")
	var now int64
	for _, digit := range text {
		now = now*10 + int64(digit-'0')
	}
	if text != "" {
		if Failure = install(now); Failure == "" {
			tune()
			go wakeSleepers()
		}
	}
}

func install(now int64) string {
	if clockPointer == 0 {
		return "the kernel offers no vDSO"
	}
	code, err := syscall.Mmap(-1, 0, len(stub), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_PRIVATE|syscall.MAP_ANON)
	if err == nil {
		copy(code, stub[:])
		*(*uintptr)(unsafe.Pointer(&code[stubAddressOffset])) = uintptr(unsafe.Pointer(&Clock))
		err = syscall.Mprotect(code, syscall.PROT_READ|syscall.PROT_EXEC)
	}
	if err != nil {
		return "the system grants no executable memory"
	}
	start := Nanotime()
	Clock.real, Clock.Offset, Clock.Epoch = clockPointer, start-start>>slowdown, now-start
	atomic.StoreUintptr(&clockPointer, uintptr(unsafe.Pointer(&code[0])))
	return ""
}

//go:linkname setGCPercent runtime/debug.setGCPercent
func setGCPercent(int32) int32

//go:linkname setMemoryLimit runtime/debug.setMemoryLimit
func setMemoryLimit(int64) int64

var untune = func() {}

// tune changes two defaults of the runtime, unless the user has set them. Doing so first also makes the start cheaper.
func tune() {
	isSet := func(name string) bool { value, _ := syscall.Getenv(name); return value != "" }
	processors, percent, limit := runtime.GOMAXPROCS(0), setGCPercent(-1), setMemoryLimit(-1)
	untune = func() { runtime.GOMAXPROCS(processors); setGCPercent(percent); setMemoryLimit(limit) }
	if isSet("GOGC") || isSet("GOMEMLIMIT") {
		setGCPercent(percent)
	} else {
		setMemoryLimit(1 << 30) // with a percentage, each jump of two minutes forces a collection
		useHugePages()
	}
	if !isSet("GOMAXPROCS") {
		runtime.GOMAXPROCS(1) // fewer wake-ups, and runs that repeat more closely
	}
}

// useHugePages spares the start of a manager about 1,500 page faults. The runtime maps its heap in chunks, which drops earlier advice, so a
// block just above that size first makes it map two more. The block is never touched, and so takes no memory.
func useHugePages() {
	const chunk = 4 << 20
	spacer = make([]byte, chunk+1)
	free := (uintptr(unsafe.Pointer(&spacer[chunk])) + 4095) &^ 4095
	syscall.RawSyscall(syscall.SYS_MADVISE, free-2*chunk, 4*chunk, syscall.MADV_HUGEPAGE)
}

var spacer []byte

// Uninstall restores the real clock and the runtime's defaults.
func Uninstall() {
	untune()
	if Clock.real != 0 {
		atomic.StoreUintptr(&clockPointer, Clock.real)
	}
}

// wakeSleepers lets the clock pass at the real speed if the initialization of a package takes seconds, since it may be waiting for a timer.
func wakeSleepers() {
	const step, patience = 100e6, 2e9
	for waited := int64(0); atomic.LoadInt32(&IsFollowed) == 0; waited += step {
		if waited > patience {
			atomic.AddInt64(&Clock.Offset, step)
			runtime.Gosched()
		}
		for pause := (syscall.Timespec{Nsec: step}); syscall.Nanosleep(&pause, &pause) == syscall.EINTR; {
		}
	}
}
