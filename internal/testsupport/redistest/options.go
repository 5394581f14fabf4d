package redistest

import (
	"fmt"
	"reflect"

	"github.com/redis/go-redis/v9"
)

// GoRedisAtLeast reports whether the tests are built with go-redis 9.minor or later.
func GoRedisAtLeast(minor int) bool {
	var has int
	if _, err := fmt.Sscanf(redis.Version(), "9.%d", &has); err != nil {
		panic("go-redis " + redis.Version() + ": " + err.Error())
	}
	return has >= minor
}

// SetOption sets a numeric field of go-redis's options that not all supported versions have, such as PipelinePoolSize.
// It reports whether this version has the field.
func SetOption(options any, field string, value int) bool {
	f := reflect.ValueOf(options).Elem().FieldByName(field)
	if f.IsValid() {
		f.SetInt(int64(value))
	}
	return f.IsValid()
}
