// Package resolver looks up account JWTs in a directory, in memory or at a URL. It checks neither
// their signatures nor their contents. The caller must do that after every lookup.
package resolver

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/nats-io/nkeys"
)

// Resolver finds the JWT of an account by the account's public key.
type Resolver interface {
	// Fetch returns the JWT; the error wraps ErrUnknown if there is none.
	Fetch(ctx context.Context, key string) (string, error)
}

var (
	// ErrUnknown means that the resolver has no JWT for the account.
	ErrUnknown = errors.New("no JWT of this account")
	// ErrDamaged means that the stored data is not a JWT of the account.
	ErrDamaged = errors.New("damaged JWT")
)

// checkKey rejects anything but a public account key, because keys become parts of file names and
// URLs.
func checkKey(key string) error {
	if !nkeys.IsValidPublicAccountKey(key) {
		return fmt.Errorf("%q is not the public key of an account", key)
	}
	return nil
}

// MaxSize is the maximum size of a JWT in bytes.
const MaxSize = 1 << 20

// DefaultTimeout is the default timeout of a remote lookup.
const DefaultTimeout = 1900 * time.Millisecond

// Token holds the basic claims of a JWT, unverified.
type Token struct {
	ID      string `json:"jti"`
	Subject string `json:"sub"`
	Issuer  string `json:"iss"`
	Issued  int64  `json:"iat"` // Unix seconds, like Expires
	Expires int64  `json:"exp"` // 0: never
}

// Expired reports whether the JWT has expired at now.
func (t *Token) Expired(now time.Time) bool { return t.Expires > 0 && t.Expires <= now.Unix() }

// Peek decodes the basic claims of an account JWT without verifying its signature.
func Peek(jwt string) (*Token, error) {
	if len(jwt) > MaxSize {
		return nil, fmt.Errorf("%w: it has %d bytes, more than %d", ErrDamaged, len(jwt), MaxSize)
	}
	parts := strings.Split(jwt, ".")
	if len(parts) != 3 {
		return nil, fmt.Errorf("%w: it has %d parts instead of 3", ErrDamaged, len(parts))
	}
	text, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	t := &Token{}
	if err := json.Unmarshal(text, t); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if !nkeys.IsValidPublicAccountKey(t.Subject) {
		return nil, fmt.Errorf("%w: it is not about an account", ErrDamaged)
	}
	return t, nil
}

// Memory keeps JWTs until the program ends.
type Memory struct {
	mu   sync.RWMutex
	jwts map[string]string
}

// NewMemory returns a Memory with the JWTs of preload, by account.
func NewMemory(preload map[string]string) *Memory {
	m := &Memory{jwts: make(map[string]string, len(preload))}
	for key, jwt := range preload {
		m.jwts[key] = strings.Clone(jwt)
	}
	return m
}

// Fetch implements Resolver.
func (m *Memory) Fetch(_ context.Context, key string) (string, error) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	jwt, ok := m.jwts[key]
	if !ok {
		return "", fmt.Errorf("account %s: %w: add it to resolver_preload", key, ErrUnknown)
	}
	return jwt, nil
}

// Save replaces the account's JWT, and reports whether it has changed.
func (m *Memory) Save(jwt string) (changed bool, err error) {
	t, err := Peek(jwt)
	if err != nil {
		return false, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.jwts[t.Subject] == jwt {
		return false, nil
	}
	m.jwts[t.Subject] = jwt
	return true, nil
}
