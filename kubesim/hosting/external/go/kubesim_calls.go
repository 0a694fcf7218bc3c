//go:build linux && amd64

// A program that waits for another server, such as the mock of a cloud API, looks idle. The kernel's TCP statistics tell it apart.

package main

import (
	"syscall"
	"unsafe"
)

const (
	kubesimClosedMax     = 32  // closed file descriptors in a row, after which no open one is expected
	kubesimUncertainMs   = 100 // how long to wait if the last data went out and came in within one tick of the kernel
	kubesimEstablished   = 1
	kubesimStillDialling = 2
)

// kubesimTCPInfo is Linux's struct tcp_info, as far as it is needed.
type kubesimTCPInfo struct {
	syscall.TCPInfo
	pacingRate, maxPacingRate, bytesAcked, bytesReceived uint64
}

// kubesimOpenCall returns the age in ms of the latest request that another server has not answered, or -1.
func kubesimOpenCall(apiPort int) int64 {
	listening := map[int]bool{}
	var connected []int
	for fd, closed := 3, 0; closed < kubesimClosedMax; fd++ {
		isListening, err := syscall.GetsockoptInt(fd, syscall.SOL_SOCKET, syscall.SO_ACCEPTCONN)
		if closed++; err != syscall.EBADF {
			closed = 0
		}
		if err == nil && isListening != 0 {
			listening[kubesimPort(syscall.Getsockname(fd))] = true
		} else if err == nil && kubesimPort(syscall.Getpeername(fd)) != apiPort {
			connected = append(connected, fd)
		}
	}
	latest := int64(-1)
	for _, fd := range connected {
		if age := kubesimUnansweredFor(fd); age >= 0 && (latest < 0 || age < latest) && !listening[kubesimPort(syscall.Getsockname(fd))] {
			latest = age
		}
	}
	return latest
}

func kubesimUnansweredFor(fd int) int64 {
	var info kubesimTCPInfo
	size := uint32(unsafe.Sizeof(info))
	_, _, failure := syscall.RawSyscall6(syscall.SYS_GETSOCKOPT, uintptr(fd), syscall.SOL_TCP, syscall.TCP_INFO,
		uintptr(unsafe.Pointer(&info)), uintptr(unsafe.Pointer(&size)), 0)
	sent, received := info.Last_data_sent, info.Last_data_recv // both in ms before now
	switch {
	case failure == 0 && info.State == kubesimStillDialling:
		return 0
	case failure != 0 || info.State != kubesimEstablished:
		return -1
	case info.bytesReceived == 0 || sent < received || sent == received && sent < kubesimUncertainMs:
		return int64(sent)
	}
	return -1
}

func kubesimPort(address syscall.Sockaddr, _ error) int {
	switch address := address.(type) {
	case *syscall.SockaddrInet4:
		return address.Port
	case *syscall.SockaddrInet6:
		return address.Port
	}
	return 0
}
