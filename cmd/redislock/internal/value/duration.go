//go:build unix

package value

import (
	"errors"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// A duration is the value of a flag. It has Go's forms, and those of sleep(1), flock(1) and systemd: 30, 1d, 5 min.
type duration time.Duration

func DurationVar(flags *pflag.FlagSet, d *time.Duration, name, short string, value time.Duration, help string) {
	*d = value
	flags.VarP((*duration)(d), name, short, help)
}

func (d *duration) Type() string { return "duration" }

func (d *duration) String() string {
	if *d == 0 {
		return "0" // for which the help shows no default
	}
	return time.Duration(*d).String()
}

var (
	durationPart = regexp.MustCompile(`^(\d+\.?\d*|\.\d+) *(\pL*) *`)
	ErrDuration  = errors.New("must be a duration such as 30 (seconds), 500ms, 5m, 1h30m or 1d")
)

func unitOf(name string) time.Duration {
	if name == "M" {
		return 0 // months, to systemd
	}
	switch strings.ToLower(name) {
	case "ns":
		return time.Nanosecond
	case "us", "µs", "μs":
		return time.Microsecond
	case "ms", "msec":
		return time.Millisecond
	case "s", "sec", "secs", "second", "seconds":
		return time.Second
	case "m", "min", "mins", "minute", "minutes":
		return time.Minute
	case "h", "hr", "hrs", "hour", "hours":
		return time.Hour
	case "d", "day", "days":
		return 24 * time.Hour
	case "w", "week", "weeks":
		return 7 * 24 * time.Hour
	}
	return 0
}

func (d *duration) Set(text string) error {
	text = strings.TrimPrefix(Unwrap(text), "+")
	sum := 0.0
	for rest := text; ; {
		part := durationPart.FindStringSubmatch(rest)
		if part == nil {
			return ErrDuration
		}
		unit := unitOf(part[2])
		if part[1] == text { // only a number that stands alone: 1h30 is not clear
			unit = time.Second
		}
		n, err := strconv.ParseFloat(part[1], 64)
		if sum += n * float64(unit); err != nil || unit == 0 || sum >= math.MaxInt64 {
			return ErrDuration
		}
		if rest = rest[len(part[0]):]; rest == "" {
			*d = duration(math.Round(sum))
			return nil
		}
	}
}
