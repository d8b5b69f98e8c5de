package logins

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"petiole/internal/nats/access/secret"
)

// MaxEncoded bounds the result of [Set.Encode], in bytes.
const MaxEncoded = maxSize + maxPasswords*(maxHash+4*maxName)

// ErrTooNew reports a set with a setting that this version does not know.
var ErrTooNew = errors.New("the logins have a setting that this version does not know")

// encoded is a set on the link, and in an edge's store.
type encoded struct {
	Set
	Hashes  map[string]string `json:"hashes,omitempty"`
	Removed []string          `json:"removed,omitempty"`
}

func hashKey(user, secretName string) string { return secretName + " " + user }

func marshal(v any) []byte {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false) // keeps ">" short
	_ = e.Encode(v)        // strings and numbers always encode
	return bytes.TrimSpace(b.Bytes())
}

// Digest identifies the set, apart from its hashes. It is empty for nil.
func (s *Set) Digest() string {
	if s == nil {
		return ""
	}
	sum := sha256.Sum256(marshal(s))
	return hex.EncodeToString(sum[:16])
}

// Encode returns the set with its hashes, for the edge alone. The result is empty for nil.
func (s *Set) Encode() []byte {
	if s == nil {
		return nil
	}
	return marshal(encoded{*s, s.hashes, s.removed})
}

// Decode parses and validates a set that must have this [Set.Digest].
func Decode(data []byte, digest string) (*Set, error) {
	var e encoded
	if len(data) > MaxEncoded || json.Unmarshal(data, &e) != nil {
		return nil, errors.New("the logins are missing or malformed") // the parser's error might quote a hash
	}
	strict := json.NewDecoder(bytes.NewReader(data))
	strict.DisallowUnknownFields()
	if strict.Decode(new(encoded)) != nil {
		return nil, ErrTooNew
	}
	if e.Digest() != digest {
		return nil, errors.New("the logins belong to another plan")
	}
	if err := e.Validate(); err != nil {
		return nil, fmt.Errorf("clients: %w", err)
	}
	e.removed = e.Removed
	return e.withHashes(func(user, name string) string {
		if hash := e.Hashes[hashKey(user, name)]; secret.IsHash(hash) {
			return hash
		}
		return ""
	}), nil
}

// Hash returns the hash of a user's password, or "" if the hub has sent none.
func (s *Set) Hash(user, secretName string) string { return s.hashes[hashKey(user, secretName)] }

// SameHashes reports whether two sets have the same hashes.
func (s *Set) SameHashes(other *Set) bool {
	if s == nil || other == nil {
		return s == other
	}
	return maps.Equal(s.hashes, other.hashes)
}

// WithHashes returns the set as the named edge gets it. A password whose secret is missing gets no hash.
func (s *Set) WithHashes(edge string, secrets Secrets) *Set {
	return s.withHashes(func(user, name string) string { return secrets[name].hash(s.shopOf(edge), user) })
}

// Inherit returns the set with the hashes that former has for the same users and names of secrets. A name stands for
// one secret for ever, so a substitute locks nobody out. A replaced computer, to which the hub sends no hashes, keeps
// its passwords too.
func (s *Set) Inherit(former *Set) *Set {
	if s == nil || former == nil || s.Shop != former.Shop {
		return s
	}
	return s.withHashes(func(user, name string) string { return cmp.Or(former.Hash(user, name), s.Hash(user, name)) })
}

// OtherSecret names a secret from which both sets have a password of one user, but not the same. A secret never
// changes, so one of them comes from a substitute. The result is "" if there is none.
func (s *Set) OtherSecret(former *Set) string {
	if s == nil || former == nil || s.Shop != former.Shop {
		return ""
	}
	for _, u := range s.Users {
		for _, name := range u.Passwords {
			hash, had := s.Hash(u.Name, name), former.Hash(u.Name, name)
			if hash != "" && had != "" && hash != had {
				return name
			}
		}
	}
	return ""
}

// Lacks returns the uses whose clients the set would not admit. usage may be nil.
func (s *Set) Lacks(usage *Usage) []Use {
	if usage == nil {
		return nil
	}
	listed := s.byName()
	return slices.DeleteFunc(slices.Clone(usage.Uses), func(u Use) bool { return listed[u.User].admits(u.Way) })
}

func (s *Set) withHashes(hashOf func(user, secretName string) string) *Set {
	if s == nil {
		return nil
	}
	out := &Set{Shop: s.Shop, Users: s.Users, hashes: map[string]string{}, removed: s.removed}
	for _, u := range s.Users {
		for _, name := range u.Passwords {
			if hash := hashOf(u.Name, name); hash != "" {
				out.hashes[hashKey(u.Name, name)] = hash
			}
		}
	}
	return out
}
