//go:build linux && amd64

// `kubesim go build` adds this file to a main package. If kubesim starts the program, it follows the simulated cluster's clock.
//
// time.Now and all timers read the clock through one function pointer of the runtime, which is replaced here. The new clock runs
// at 1/1024 of the real speed, and jumps when kubesim says so. It must not stand still: the runtime's own timeouts have to expire,
// and a deadline has to be in the past once its timer has fired.
//
// The protocol on the Unix socket $KUBESIM_CLOCK is one line in each direction. kubesim sends the time, in nanoseconds since 1970, and
// the port of the apiserver. The first response is "ok", or the reason for staying on the real clock. Every later one has the result
// of kubesimOpenCall, and the times that kubesimPendingTimers returns.

package main

import (
	"bufio"
	"fmt"
	"math"
	"os"
	"runtime"
	"runtime/debug"
	"sync/atomic"
	"syscall"
	"time"
	_ "unsafe" // for go:linkname
)

//go:linkname kubesimClockPointer runtime.vdsoClockgettimeSym
var kubesimClockPointer uintptr

//go:linkname kubesimNanotime runtime.nanotime
func kubesimNanotime() int64

//go:linkname kubesimNextTimer runtime.timeSleepUntil
func kubesimNextTimer() int64

// kubesimStubAddress returns the address of the replacement for clock_gettime, which reads the three variables below.
func kubesimStubAddress() uintptr

var (
	kubesimRealClock uintptr // the kernel's clock_gettime
	kubesimOffset    int64   // monotonic time = real monotonic time >> kubesimSlowdown + kubesimOffset
	kubesimEpoch     int64   // wall time = monotonic time + kubesimEpoch
)

const kubesimSlowdown = 10 // also in the assembly file

func init() {
	path := os.Getenv("KUBESIM_CLOCK")
	if path == "" {
		return
	}
	link, err := kubesimConnect(path)
	if err != nil {
		return // another process of this operator has the clock
	}
	lines := bufio.NewReader(link)
	var now int64
	if _, err := fmt.Fscanln(lines, &now, new(int)); err != nil {
		return
	}
	if reason := kubesimInstall(now); reason != "" {
		fmt.Fprintf(link, "%s with %s\n", reason, runtime.Version())
		return
	}
	kubesimTune()
	kubesimFindTimers()
	fmt.Fprintln(link, "ok")
	go kubesimFollow(link, lines)
}

// kubesimTune changes two defaults of the runtime, unless the user has set them.
func kubesimTune() {
	if os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(1) // fewer wake-ups, and runs that repeat more closely
	}
	if os.Getenv("GOGC") == "" && os.Getenv("GOMEMLIMIT") == "" {
		debug.SetGCPercent(-1) // otherwise each jump of two minutes forces a collection
		debug.SetMemoryLimit(1 << 30)
	}
}

// kubesimConnect does without the package net, which would bring cgo into a program that has none.
func kubesimConnect(path string) (*os.File, error) {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM|syscall.SOCK_CLOEXEC|syscall.SOCK_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	if err := syscall.Connect(fd, &syscall.SockaddrUnix{Name: path}); err != nil {
		syscall.Close(fd)
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

// kubesimInstall replaces the clock and tests it. If it does not work, it restores the real one and returns the reason.
func kubesimInstall(now int64) string {
	if kubesimClockPointer == 0 {
		return "the kernel offers no vDSO"
	}
	start := kubesimNanotime()
	kubesimRealClock = kubesimClockPointer
	kubesimOffset = start - start>>kubesimSlowdown
	kubesimEpoch = now - start
	atomic.StoreUintptr(&kubesimClockPointer, kubesimStubAddress())
	reason := kubesimSelfTest(now)
	if reason != "" {
		atomic.StoreUintptr(&kubesimClockPointer, kubesimRealClock)
	}
	return reason
}

func kubesimSelfTest(now int64) string {
	const delay = int64(time.Millisecond)
	if lead := time.Now().UnixNano() - now; lead < 0 || lead > int64(time.Second) {
		return "time.Now does not follow the replaced clock"
	}
	var fired int32
	time.AfterFunc(time.Duration(delay), func() { atomic.StoreInt32(&fired, 1) })
	if next := kubesimNextTimer(); atomic.LoadInt32(&fired) == 0 && (next <= 0 || next > kubesimNanotime()+delay) {
		return "the runtime does not report its next timer"
	}
	atomic.AddInt64(&kubesimOffset, delay)
	for round := 0; round < 10000; round++ {
		if atomic.LoadInt32(&fired) != 0 {
			return ""
		}
		runtime.Gosched()
		_ = syscall.Nanosleep(&syscall.Timespec{Nsec: 50000}, nil)
	}
	return "a timer does not fire after a jump of the clock"
}

// kubesimFollow moves the clock forward. Each read wakes the Go scheduler, which then runs the timers that are due.
func kubesimFollow(link *os.File, lines *bufio.Reader) {
	for {
		var now int64
		var apiPort int
		if _, err := fmt.Fscanln(lines, &now, &apiPort); err != nil {
			fmt.Fprintln(os.Stderr, "kubesim has ended, and with it this program's clock")
			os.Exit(1)
		}
		if lag := now - kubesimEpoch - kubesimNanotime(); lag > 0 {
			atomic.AddInt64(&kubesimOffset, lag)
		}
		renewal, others := kubesimPendingTimers()
		response := []interface{}{kubesimOpenCall(apiPort), kubesimWallTime(renewal)}
		for _, when := range others {
			response = append(response, kubesimWallTime(when))
		}
		fmt.Fprintln(link, response...)
	}
}

// kubesimWallTime converts a monotonic time to nanoseconds since 1970, without overflow.
func kubesimWallTime(monotonic int64) int64 {
	if kubesimEpoch > 0 && monotonic > math.MaxInt64-kubesimEpoch {
		return math.MaxInt64
	}
	return monotonic + kubesimEpoch
}
