// Package secret knows what secrets look like: passwords and tokens, kept in
// clear or as bcrypt hashes, and the seeds of nkeys. It checks them, and keeps
// them out of messages wherever somebody has put one by mistake.
package secret

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"strings"

	"github.com/nats-io/nkeys"
	"golang.org/x/crypto/bcrypt"

	"petiole/internal/lazy"
)

// Redacted stands for a secret in what is printed.
const Redacted = "[REDACTED]"

// ExampleLogin shows in advice where a URL has its login. [MaskKeys] keeps it.
const ExampleLogin = "USER:PASSWORD@"

var (
	// seed matches seeds and private keys, also those that miss a few letters.
	seed = lazy.Regexp(`\b[SP][A-Z2-7]{40,}\b`)
	hash = lazy.Regexp(`^\$2[abxy]\$(0[4-9]|[12][0-9]|3[01])\$[./A-Za-z0-9]{53}$`)
	// hashLike matches what somebody must have meant to be a hash.
	hashLike = lazy.Regexp(`^\$2[a-z]?\$`)
	hashText = lazy.Regexp(`\$?2[a-z]?\$[0-9]{2}\$[./A-Za-z0-9]*`)
	// login matches user and password of a URL, whatever is in them, and a query.
	login = lazy.Regexp(`(?s)^([a-z]+://)?.*:.*@`)
	// inText matches them within a text, as far as they have no blank or slash.
	inText = lazy.Regexp(`\b[a-z]+://[^\s/"']*@`)
	query  = lazy.Regexp(`(?s)^([^?]*://[^?]*\?).+`)
)

// Mask returns a value that is no secret by itself without the secrets in it.
func Mask(value string) string {
	value = login().ReplaceAllString(value, "${1}"+Redacted+"@")
	return MaskKeys(query().ReplaceAllString(value, "${1}"+Redacted))
}

// MaskKeys returns text without seeds, hashes and the logins of URLs: what is told
// from words by its form alone.
func MaskKeys(text string) string {
	text = inText().ReplaceAllStringFunc(text, func(found string) string {
		scheme, login, _ := strings.Cut(found, "://")
		if login == ExampleLogin {
			return found
		}
		return scheme + "://" + Redacted + "@"
	})
	return hashText().ReplaceAllString(seed().ReplaceAllString(text, Redacted), Redacted)
}

// HasKey reports whether there is a seed or a private key in text.
func HasKey(text string) bool { return seed().MatchString(text) }

// IsHash reports whether a configured secret is a bcrypt hash.
func IsHash(s string) bool { return hash().MatchString(s) }

// ErrHash says that a configured secret begins as a bcrypt hash and is none. In
// clear it would be a secret that nobody has chosen.
var ErrHash = errors.New("begins like a bcrypt hash, but is none; make one with \"nats server passwd\", or choose a secret that does not begin with $2")

// Check returns [ErrHash] if it applies to a configured secret.
func Check(s string) error {
	if hashLike().MatchString(s) && !IsHash(s) {
		return ErrHash
	}
	return nil
}

// UserSeed finds the seed of a user nkey in the contents of a file: alone or,
// as in the files that NATS' tools write, among other text.
func UserSeed(file []byte) (nkeys.KeyPair, error) {
	for _, found := range seed().FindAll(file, -1) {
		pair, err := nkeys.FromSeed(found)
		if err != nil {
			continue
		}
		if id, err := pair.PublicKey(); err == nil && nkeys.IsValidPublicUserKey(id) {
			return pair, nil
		}
	}
	return nil, errors.New("there is no seed of a user nkey (SU…) in it")
}

// Matches reports whether given is the configured secret, which is plain text or a bcrypt
// hash. Plain text is compared by digest, so that a wrong length takes no shortcut.
func Matches(configured, given string) bool {
	if IsHash(configured) {
		return bcrypt.CompareHashAndPassword([]byte(configured), []byte(given)) == nil
	}
	want, got := sha256.Sum256([]byte(configured)), sha256.Sum256([]byte(given))
	return subtle.ConstantTimeCompare(want[:], got[:]) == 1
}
