// Package secret recognizes and checks secrets: passwords and tokens, in plain text or as
// hashes, and nkey seeds. It also masks them in messages, in case a user has put one into the wrong
// setting.
package secret

import (
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"strings"

	"github.com/nats-io/nkeys"
	"golang.org/x/crypto/bcrypt"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/saved"
)

// Redacted replaces a secret in output.
const Redacted = "[REDACTED]"

// ExampleLogin is the placeholder for a URL's login in advice. [MaskKeys] does not mask it.
const ExampleLogin = "USER:PASSWORD@"

var (
	// seed matches seeds and private keys, even slightly truncated ones.
	seed = lazyregexp.New(`\b[SP][A-Z2-7]{40,}\b`)
	hash = lazyregexp.New(`^\$2[abxy]\$(0[4-9]|[12][0-9]|3[01])\$[./A-Za-z0-9]{53}$`)
	// hashLike matches text that was evidently meant to be a bcrypt hash.
	hashLike = lazyregexp.New(`^\$2[a-z]?\$`)
	hashText = lazyregexp.New(`\$?2[a-z]?\$[0-9]{2}\$[./A-Za-z0-9]*`)
	// login matches the user and password of a URL, whatever characters they contain.
	login = lazyregexp.New(`(?s)^([a-z]+://)?.*:.*@`)
	// inText matches the login of a URL within a text, unless it contains a space or a slash.
	inText = lazyregexp.New(`\b[a-z]+://[^\s/"']*@`)
	query  = lazyregexp.New(`(?s)^([^?]*(?:://|@)[^?]*\?).+`)
	// atInQuery matches a URL whose last @ may be part of a parameter. Both of its sides may be secret.
	atInQuery = lazyregexp.New(`(?s)(://).*\?.*=.*@.*`)
	// parameter matches a password in the query of a URL within a text.
	parameter = lazyregexp.New(`([?&][a-z]*password=)[^\s"&]+`)
)

// Mask hides the secrets in a value that is not itself a secret, such as the login and the query of
// a URL.
func Mask(value string) string {
	value = atInQuery().ReplaceAllString(value, "${1}"+Redacted)
	value = login().ReplaceAllString(value, "${1}"+Redacted+"@")
	return MaskKeys(query().ReplaceAllString(value, "${1}"+Redacted))
}

// UnknownUser stands for a name that [Claimed] hides.
const UnknownUser = "[UNKNOWN]"

// Claimed returns what a log may show of the user of a failed login. Devices put passwords into that field, so it
// shows only the name of a user who exists, or a public key.
func Claimed(name string, exists bool) string {
	if name == "" || exists || nkeys.IsValidPublicUserKey(name) {
		return Mask(name)
	}
	return UnknownUser
}

// MaskKeys hides the secrets in a text that can be recognized by their form: seeds, hashes and the
// logins and passwords of URLs.
func MaskKeys(text string) string {
	text = parameter().ReplaceAllString(text, "${1}"+Redacted)
	text = inText().ReplaceAllStringFunc(text, func(found string) string {
		scheme, login, _ := strings.Cut(found, "://")
		if login == ExampleLogin {
			return found
		}
		return scheme + "://" + Redacted + "@"
	})
	text = foreign().ReplaceAllString(text, Redacted)
	return hashText().ReplaceAllString(seed().ReplaceAllString(text, Redacted), Redacted)
}

// HasKey reports whether there is a seed or a private key in text.
func HasKey(text string) bool { return seed().MatchString(text) }

// IsHash reports whether a configured secret is a hash of bcrypt or of mosquitto_passwd.
func IsHash(s string) bool { return hash().MatchString(s) || parseMosquitto(s) != nil }

// IsSlow reports whether a comparison with a configured secret takes milliseconds or longer.
func IsSlow(s string) bool {
	if h := parseMosquitto(s); h != nil {
		return h.iterations >= slowIterations
	}
	return hash().MatchString(s)
}

// ErrHash reports a configured secret that begins like a bcrypt hash but is not valid. Treating it
// as plain text would set a password that the user did not intend.
var ErrHash = errors.New("begins like a bcrypt hash, but is not one; make one with \"nats server passwd\", or choose a secret that does not begin with $2")

// Check returns [ErrHash] if it applies to a configured secret.
func Check(s string) error {
	if hashLike().MatchString(s) && !IsHash(s) {
		return ErrHash
	}
	return nil
}

// UserSeed finds the seed of a user nkey in the contents of a file. The seed may be surrounded by
// other text, as in the files that NATS tools write.
func UserSeed(file []byte) (nkeys.KeyPair, error) {
	for _, found := range seed().FindAll(saved.Text(file), -1) {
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

// Matches reports whether given is the configured secret, which is plain text or a
// hash. Plain text is compared by digest, so that a wrong length takes no shortcut.
func Matches(configured, given string) bool {
	switch h := parseMosquitto(configured); {
	case h != nil:
		return h.matches(given)
	case hash().MatchString(configured):
		return bcrypt.CompareHashAndPassword([]byte(configured), []byte(given)) == nil
	case Unverifiable(configured):
		return false
	}
	want, got := sha256.Sum256([]byte(configured)), sha256.Sum256([]byte(given))
	return subtle.ConstantTimeCompare(want[:], got[:]) == 1
}
