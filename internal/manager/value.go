package manager

import (
	"context"
	"errors"
	"strings"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/lock"
	"github.com/redislock/redislock/internal/notify"
)

// ReleaseValue releases a key that has the given owner value, whoever acquired it. The error names neither the call nor
// the key.
func (m *Manager) ReleaseValue(ctx context.Context, name, value string) error {
	switch err := m.CheckKey(ctx, name); {
	case err != nil:
		return err
	case value == "":
		return errs.Invalid("owner value is empty")
	case len(value) > lock.MaxKey:
		return lock.TooLongError("owner value", len(value))
	case ctx.Err() != nil:
		return errs.FromContext(ctx, nil)
	}
	key, value := m.KeyOf(name), strings.Clone(value) // see KeyOf: the request may be sent after ctx has ended
	if err := m.UnlockValue(ctx, key, value); !errors.Is(err, errs.ErrNotHeld) {
		return err
	}
	err := m.backend.Break(ctx, key, notify.BreakRequest{Value: value})
	if !errors.Is(err, errs.ErrNotHeld) {
		return err
	}
	if a := m.inspect(ctx, false, key)[0]; a.err == nil && len(a.info.Holders) > 0 {
		return errs.Causes(err, m.errors.Held(a.info, 0))
	}
	return err
}
