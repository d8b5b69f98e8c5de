package secret

import (
	"crypto/pbkdf2"
	"crypto/sha512"
	"crypto/subtle"
	"encoding/base64"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"petiole/internal/base/lazyregexp"
)

// This file knows the password hashes of other programs.

// foreign matches text in the modular crypt format of a well-known scheme, with a digest at its end.
var foreign = lazyregexp.New(`\$(?:1|5|6|7|y|gy|apr1|argon2(?:id|i|d)|scrypt|pbkdf2[a-z0-9-]*)\$[^\s"']*\$[A-Za-z0-9./+=]{16,}`)

// pasted matches a hash with whatever was copied along, such as blanks or the rest of its line in a password file.
var pasted = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?:^|[^A-Za-z0-9])(?:` + foreign().String() + `|\$2[abxy]\$[0-9]{2}\$[./A-Za-z0-9]{53})`)
})

// Unverifiable reports whether a configured secret holds a hash that this package cannot verify, or a hash and
// other text. Nothing matches it: as plain text it would admit every reader of the configuration.
func Unverifiable(s string) bool {
	return strings.Contains(s, "$") && pasted().MatchString(s) && !IsHash(s)
}

// slowIterations of PBKDF2 take a few milliseconds. mosquitto_passwd uses far fewer, unless it is told otherwise.
const slowIterations = 5000

// maxIterations bounds the work of one login.
const maxIterations = 10_000_000

// mosquittoHash is what mosquitto_passwd writes: "$6$SALT$DIGEST" for SHA-512, or
// "$7$ITERATIONS$SALT$DIGEST" for PBKDF2 with SHA-512.
type mosquittoHash struct {
	iterations   int // 0 for "$6$"
	salt, digest []byte
}

// parseMosquitto returns nil if s is no such hash.
func parseMosquitto(s string) *mosquittoHash {
	if !strings.HasPrefix(s, "$") {
		return nil
	}
	h, fields := &mosquittoHash{}, strings.Split(s, "$")
	switch {
	case len(fields) == 4 && fields[1] == "6":
	case len(fields) == 5 && fields[1] == "7":
		h.iterations, _ = strconv.Atoi(fields[2])
		if h.iterations < 1 || h.iterations > maxIterations {
			return nil
		}
	default:
		return nil
	}
	var errSalt, errDigest error
	h.salt, errSalt = base64.StdEncoding.DecodeString(fields[len(fields)-2])
	h.digest, errDigest = base64.StdEncoding.DecodeString(fields[len(fields)-1])
	if errSalt != nil || errDigest != nil || len(h.digest) != sha512.Size {
		return nil
	}
	return h
}

func (h *mosquittoHash) matches(password string) bool {
	if h.iterations == 0 {
		sum := sha512.Sum512(append([]byte(password), h.salt...))
		return subtle.ConstantTimeCompare(sum[:], h.digest) == 1
	}
	key, err := pbkdf2.Key(sha512.New, password, h.salt, h.iterations, len(h.digest))
	return err == nil && subtle.ConstantTimeCompare(key, h.digest) == 1
}

// FastHash returns a hash that costs a login almost no time. It is safe only for a password that is too long to guess.
func FastHash(password string) string {
	sum := sha512.Sum512([]byte(password))
	return "$6$$" + base64.StdEncoding.EncodeToString(sum[:])
}
