package node

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"

	"petiole/internal/config"
)

func TestCredentialsExpiry(t *testing.T) {
	account, _ := nkeys.CreateAccount(nkeys.AlgEd25519)
	user, _ := nkeys.CreateUser(nkeys.AlgEd25519)
	key, _ := user.PublicKey()
	seed, _ := user.Seed()
	cfg := &config.Config{Uplink: &config.Uplink{Credentials: filepath.Join(t.TempDir(), "shop.creds")}}
	for expires, want := range map[int64]int{0: 0, 2_000_000_000: 1} {
		claims := jwt.NewUserClaims(key)
		claims.Expires = expires
		token, _ := claims.Encode(account)
		text, err := jwt.FormatUserConfig(token, seed)
		if err := errors.Join(err, os.WriteFile(cfg.Uplink.Credentials, text, 0o600)); err != nil {
			t.Fatal(err)
		}
		if got := credentialsExpiry(cfg); len(got) != want || want > 0 && got[0].NotAfter.Unix() != expires {
			t.Errorf("expiring at %d: %+v", expires, got)
		}
	}
}
