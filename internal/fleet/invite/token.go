// Package invite defines the invitation of an edge: the token that a person carries from the hub to
// the edge, and the hub's response when the edge joins with it.
package invite

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"petiole/internal/base/saved"
)

// Token holds what an edge needs to find a hub, to verify its identity and to be admitted.
type Token struct {
	URLs   []string // the hub's URLs, "quic://host:port"
	Pins   []string // fingerprints of the hub's certificates, "sha256:" and 64 hex digits
	Secret Secret
}

// Secret identifies an invitation. It can be used once.
type Secret [16]byte

// NewSecret returns a random secret.
func NewSecret() (s Secret) {
	rand.Read(s[:])
	return s
}

// String returns the form in which the secret goes over the link.
func (s Secret) String() string { return hex.EncodeToString(s[:]) }

// Hash returns the hash that a hub stores instead of the secret. Its argument is the result of
// [Secret.String].
func Hash(secret string) string {
	sum := sha256.Sum256([]byte("petiole invitation\x00" + secret))
	return hex.EncodeToString(sum[:])
}

const (
	version = 1
	scheme  = "quic://"
	pinned  = "sha256:"
)

// ErrToken reports a text that is not a complete token.
var ErrToken = errors.New("this is not a complete token")

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// String encodes the token as letters, digits, "-" and "_", starting with a letter. It is the
// URL-safe base64 of:
//
//	1 secret(16) pins(uvarint) {pin(32)}… urls(uvarint) {length(uvarint) host:port}… crc32c
func (t *Token) String() string {
	b := append([]byte{version}, t.Secret[:]...)
	b = binary.AppendUvarint(b, uint64(len(t.Pins)))
	for _, p := range t.Pins {
		raw, _ := hex.DecodeString(strings.TrimPrefix(p, pinned)) // cannot fail: a fingerprint is valid hex
		b = append(b, raw...)
	}
	b = binary.AppendUvarint(b, uint64(len(t.URLs)))
	for _, u := range t.URLs {
		u = strings.TrimSuffix(strings.TrimPrefix(u, scheme), "/")
		b = append(binary.AppendUvarint(b, uint64(len(u))), u...)
	}
	return sealed(b)
}

func sealed(b []byte) string {
	return base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint32(b, crc32.Checksum(b, castagnoli)))
}

// Parse decodes a token. It also accepts the whole command that `hub invite` prints, and a token
// that a mail program has wrapped or quoted, or that Windows has saved.
func Parse(text string) (*Token, error) {
	if plain, err := plainText([]byte(text)); err == nil {
		text = plain
	}
	text, _, _ = strings.Cut(text, "#") // drop the comment with the edge's name
	if saved.HasZeros([]byte(text)) {
		return nil, fmt.Errorf("%w: %w", ErrToken, saved.ErrZeros)
	}
	words := strings.Fields(strings.Trim(strings.TrimSpace(text), "\"'`"))
	if len(words) > 2 && words[1] == "join" {
		words = words[2:]
	}
	text = strings.Join(words, "")
	if text == "" {
		return nil, fmt.Errorf("%w: it is empty", ErrToken)
	}
	b, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(b) < 5 {
		return nil, ErrToken
	}
	b, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	if crc32.Checksum(b, castagnoli) != sum {
		return nil, ErrToken
	}
	if b[0] != version {
		return nil, fmt.Errorf("this token is from a newer hub: update this edge (%w that it can read)", ErrToken)
	}
	return decode(bytes.NewBuffer(b[1:]))
}

func decode(b *bytes.Buffer) (*Token, error) {
	t := &Token{}
	copy(t.Secret[:], b.Next(len(t.Secret)))
	pins, err := binary.ReadUvarint(b)
	for ; err == nil && pins > 0; pins-- {
		pin := b.Next(sha256.Size)
		if len(pin) < sha256.Size {
			return nil, ErrToken
		}
		t.Pins = append(t.Pins, pinned+hex.EncodeToString(pin))
	}
	urls, err2 := binary.ReadUvarint(b)
	for ; err2 == nil && urls > 0; urls-- {
		n, err := binary.ReadUvarint(b)
		if err != nil || n == 0 || n > uint64(b.Len()) {
			return nil, ErrToken
		}
		t.URLs = append(t.URLs, scheme+string(b.Next(int(n))))
	}
	if err != nil || err2 != nil || len(t.Pins) == 0 || len(t.URLs) == 0 || b.Len() > 0 {
		return nil, ErrToken
	}
	return t, nil
}

// BeginWith returns urls with the URL first at the front, where it is moved or inserted. The result
// has the same length as urls.
func BeginWith(urls []string, first string) []string {
	others := slices.DeleteFunc(slices.Clone(urls), func(u string) bool { return u == first })
	return append([]string{first}, others...)[:len(urls)]
}
