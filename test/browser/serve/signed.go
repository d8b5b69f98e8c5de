package main

import (
	"encoding/base64"

	"github.com/nats-io/nkeys"

	"petiole/node/ops/page"
)

// signed reports whether the credentials hold a valid signature of the nonce by the nkey that they
// name.
func signed(c *page.Credentials) bool {
	key, err := nkeys.FromPublicKey(c.NKey)
	if err != nil {
		return false
	}
	signature, err := base64.RawURLEncoding.DecodeString(c.Signature)
	return err == nil && key.Verify([]byte(c.Nonce), signature) == nil
}
