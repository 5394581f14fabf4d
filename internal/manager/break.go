package manager

import (
	"context"

	"github.com/redislock/redislock/internal/errs"
	"github.com/redislock/redislock/internal/notify"
	"github.com/redislock/redislock/internal/ownvalue"
)

// BreakOption configures one call of Break.
type BreakOption func(*notify.BreakRequest) error

// Break takes a lock away from one particular holder. The error names neither the call nor the key.
func (m *Manager) Break(ctx context.Context, key, holderID string, opts []BreakOption) error {
	if err := m.CheckKey(ctx, key); err != nil {
		return err
	}
	if err := CheckHolder(holderID); err != nil {
		return err
	}
	b := notify.BreakRequest{HolderID: holderID, Grace: -1}
	for _, opt := range opts {
		if opt == nil {
			return errs.Invalid("a break option is nil")
		}
		if err := opt(&b); err != nil {
			return err
		}
	}
	return m.backend.Break(ctx, m.KeyOf(key), b)
}

// CheckHolder returns an error if id cannot be the Party.ID of a holder.
func CheckHolder(id string) error {
	switch id {
	case "":
		return errs.Invalid("the holder's id is empty: see Party.ID")
	case ownvalue.ID(""):
		return errs.Invalid("the holder is another program or uses WithValue, so it has no ID that Break could check")
	}
	return nil
}
