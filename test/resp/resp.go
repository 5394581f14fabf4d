// Package resp reads commands as clients send them to Redis, and as Redis writes them to its append-only file.
package resp

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
)

// ErrIncomplete means that the input ends in the middle of something.
var ErrIncomplete = errors.New("cut off")

// Cut takes the first command off the bytes that a client has written. The command is nil if it is not complete yet.
// Cut panics if the bytes are no command.
func Cut(written []byte) (command []string, rest []byte) {
	unread := bytes.NewReader(written)
	in := bufio.NewReaderSize(unread, 256)
	command, err := ReadCommand(in)
	switch {
	case errors.Is(err, ErrIncomplete):
		return nil, written
	case err != nil:
		panic(fmt.Sprintf("the client wrote %q: %v", written, err))
	}
	return command, written[len(written)-unread.Len()-in.Buffered():]
}

// ReadLine reads a line, and returns it without its end.
func ReadLine(in *bufio.Reader) (string, error) {
	line, err := in.ReadString('\n')
	if err == io.EOF {
		return "", ErrIncomplete
	}
	return strings.TrimRight(line, "\r\n"), err
}

// ReadCommand reads an array of bulk strings.
func ReadCommand(in *bufio.Reader) ([]string, error) {
	count, err := readLength(in, '*')
	if err != nil {
		return nil, err
	}
	if count == 0 {
		return nil, errors.New("empty command")
	}
	args := make([]string, count)
	for i := range args {
		length, err := readLength(in, '$')
		if err != nil {
			return nil, err
		}
		text := make([]byte, length+2)
		if _, err := io.ReadFull(in, text); err == io.EOF || err == io.ErrUnexpectedEOF {
			return nil, ErrIncomplete
		} else if err != nil {
			return nil, err
		}
		args[i] = string(text[:length])
	}
	return args, nil
}

func readLength(in *bufio.Reader, mark byte) (int, error) {
	line, err := ReadLine(in)
	if err != nil {
		return 0, err
	}
	if line == "" || line[0] != mark {
		return 0, fmt.Errorf("%q where %q was expected", line, mark)
	}
	n, err := strconv.Atoi(line[1:])
	if err != nil || n < 0 || n > 1<<29 {
		return 0, fmt.Errorf("length %q", line)
	}
	return n, nil
}
