package secret

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"strings"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/saved"
)

// token matches JWTs.
var token = lazyregexp.New(`\bey[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+\.[A-Za-z0-9_-]+`)

// maxCredentials is the maximum size of a credentials file, in bytes.
const maxCredentials = 1 << 20

// Credentials extracts a user's JWT and key pair from the contents of a credentials file. It checks
// neither the JWT's signature nor its expiry.
func Credentials(file []byte) (jwt string, key nkeys.KeyPair, err error) {
	if len(file) > maxCredentials {
		return "", nil, errors.New("it is too large for a credentials file")
	}
	if key, err = UserSeed(file); err != nil {
		return "", nil, err
	}
	id, err := key.PublicKey()
	if err != nil {
		return "", nil, err
	}
	err = errors.New("there is no JWT of a user in it")
	for _, found := range token().FindAll(saved.Text(file), -1) {
		switch subject(string(found)) {
		case "":
		case id:
			return string(found), key, nil
		default:
			err = errors.New("its JWT and its seed belong to different users")
		}
	}
	return "", nil, err
}

// subject returns the public key in a user JWT, or "" if it is not a user JWT.
func subject(jwt string) string {
	text, err := base64.RawURLEncoding.DecodeString(strings.Split(jwt, ".")[1])
	if err != nil {
		return ""
	}
	var claims struct {
		Subject string `json:"sub"`
	}
	if json.Unmarshal(text, &claims) != nil || !nkeys.IsValidPublicUserKey(claims.Subject) {
		return ""
	}
	return claims.Subject
}
