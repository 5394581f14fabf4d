//go:build unix && !(darwin || dragonfly || freebsd || netbsd || openbsd)

package terminal

import "golang.org/x/sys/unix"

const GetTermios, SetTermios = unix.TCGETS, unix.TCSETS
