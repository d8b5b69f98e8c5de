package release

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/nkeys"
)

// signingContext precedes the manifest in the signed text. A signature that the key has made for
// another purpose is then no release.
const signingContext = "petiole release manifest 1\n"

// Signed is a manifest with its signature. It travels as JSON.
type Signed struct {
	Text      []byte `json:"manifest"` // the manifest's JSON, exactly as it was signed
	Key       string `json:"key"`      // the signer's public nkey
	Signature []byte `json:"signature"`
}

// NewKey returns a new signing key, and the public key that edges get.
func NewKey() (seed []byte, public string, err error) {
	pair, err := nkeys.CreateOperator(nkeys.AlgEd25519)
	if err != nil {
		return nil, "", err
	}
	if seed, err = pair.Seed(); err != nil {
		return nil, "", err
	}
	public, err = pair.PublicKey()
	return seed, public, err
}

// CheckKey accepts a public key of NewKey. Its error does not repeat the text, which may be a secret.
func CheckKey(key string) error {
	if len(key) != 56 || !nkeys.IsValidPublicOperatorKey(key) {
		return errors.New("this is no public release key: give the 56 characters, beginning with O, that -new-key has printed")
	}
	return nil
}

// PublicKey returns the public key of a signing key.
func PublicKey(seed []byte) (string, error) {
	_, public, err := keyPair(seed)
	return public, err
}

func keyPair(seed []byte) (pair nkeys.KeyPair, public string, err error) {
	pair, err = nkeys.FromSeed(bytes.TrimSpace(seed))
	if err == nil {
		public, err = pair.PublicKey()
	}
	// A user's key must not do: a client signs whatever a server sends it.
	if err != nil || CheckKey(public) != nil {
		return nil, "", errors.New("this is no signing key: give the file that -new-key has written")
	}
	return pair, public, nil
}

// Sign checks and signs a manifest.
func Sign(m Manifest, seed []byte) (Signed, error) {
	pair, public, err := keyPair(seed)
	if err != nil {
		return Signed{}, err
	}
	text, err := json.Marshal(m)
	if err != nil {
		return Signed{}, err
	}
	if _, err := parseManifest(text); err != nil {
		return Signed{}, fmt.Errorf("the release's manifest: %w", err)
	}
	signature, err := pair.Sign(append([]byte(signingContext), text...))
	return Signed{Text: text, Key: public, Signature: signature}, err
}

// Verify returns the manifest if one of the trusted keys has signed it.
func (s Signed) Verify(trusted []string) (Manifest, error) {
	if !slices.Contains(trusted, s.Key) {
		return Manifest{}, ErrKey
	}
	return s.Untrusted()
}

// Untrusted returns the manifest if it is intact, whichever key has signed it. That is enough for a
// hub, which runs no release.
func (s Signed) Untrusted() (Manifest, error) {
	pair, err := nkeys.FromPublicKey(s.Key)
	if err != nil || CheckKey(s.Key) != nil || pair.Verify(append([]byte(signingContext), s.Text...), s.Signature) != nil {
		return Manifest{}, ErrSignature
	}
	m, err := parseManifest(s.Text)
	if err != nil {
		return Manifest{}, fmt.Errorf("the release's manifest: %w", err)
	}
	return m, nil
}
