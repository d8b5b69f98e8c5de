// Package resolver finds the JWTs of accounts, which say what the accounts' users may do:
// in a directory, in memory, or behind a URL. It checks neither signatures nor what a JWT
// permits: who asks has to, each time.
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
	// ErrUnknown says that there is no JWT of an account.
	ErrUnknown = errors.New("no JWT of this account")
	// ErrDamaged says that what is kept as an account's JWT is none.
	ErrDamaged = errors.New("damaged JWT")
)

// checkKey refuses what must not become part of a file name or a URL.
func checkKey(key string) error {
	if !nkeys.IsValidPublicAccountKey(key) {
		return fmt.Errorf("%q is not the public key of an account", key)
	}
	return nil
}

// MaxSize bounds a JWT, in octets.
const MaxSize = 1 << 20

// DefaultTimeout is how long others are waited for.
const DefaultTimeout = 1900 * time.Millisecond

// Token is what a JWT says of itself, without proof.
type Token struct {
	ID      string `json:"jti"`
	Subject string `json:"sub"`
	Issuer  string `json:"iss"`
	Issued  int64  `json:"iat"` // Unix seconds, as Expires
	Expires int64  `json:"exp"` // 0: never
}

// Expired reports whether the JWT was valid until now at most.
func (t *Token) Expired(now time.Time) bool { return t.Expires > 0 && t.Expires <= now.Unix() }

// Peek reads what a JWT of an account says of itself. The signature is not looked at.
func Peek(jwt string) (*Token, error) {
	if len(jwt) > MaxSize {
		return nil, fmt.Errorf("%w: it has %d octets, more than %d", ErrDamaged, len(jwt), MaxSize)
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

// Save keeps the JWT of an account instead of the one before, and reports whether it is
// another.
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
