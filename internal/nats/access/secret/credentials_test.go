package secret

import (
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

// newCredentials returns a credentials file as nsc writes it, with the user's key.
func newCredentials(t testing.TB) (file []byte, id string) {
	t.Helper()
	account, err := nkeys.CreateAccount(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	user, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	seed, err := user.Seed()
	if err != nil {
		t.Fatal(err)
	}
	if id, err = user.PublicKey(); err != nil {
		t.Fatal(err)
	}
	token, err := jwt.NewUserClaims(id).Encode(account)
	if err != nil {
		t.Fatal(err)
	}
	if file, err = jwt.FormatUserConfig(token, seed); err != nil {
		t.Fatal(err)
	}
	return file, id
}

func TestCredentials(t *testing.T) {
	file, id := newCredentials(t)
	token, key, err := Credentials(file)
	if err != nil {
		t.Fatal(err)
	}
	claims, err := jwt.DecodeUserClaims(token)
	if err != nil || claims.Subject != id {
		t.Errorf("the JWT is of %v, %v", claims, err)
	}
	if got, err := key.PublicKey(); got != id || err != nil {
		t.Errorf("the key is %s, %v", got, err)
	}
	if _, _, err := Credentials([]byte(strings.ReplaceAll(string(file), "\n", "\r\n"))); err != nil {
		t.Errorf("saved by an editor of Windows: %v", err)
	}
	other, _ := newCredentials(t)
	half := strings.Index(string(file), "-----BEGIN USER NKEY")
	for want, text := range map[string]string{
		"no seed of a user nkey":       string(file[:half]),
		"no JWT of a user":             string(file[half:]),
		"belong to different users":    string(file[:half]) + string(other[strings.Index(string(other), "-----BEGIN USER NKEY"):]),
		"too large":                    string(file) + strings.Repeat("\n", maxCredentials),
		"there is no JWT of a user in": "eyJ.e30.x " + string(file[half:]),
	} {
		if _, _, err := Credentials([]byte(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}

// For any input, the returned JWT and seed belong to the same user, and an error shows no secret.
func FuzzCredentials(f *testing.F) {
	file, _ := newCredentials(f)
	f.Add(file)
	f.Add(file[:len(file)/2])
	f.Add([]byte("ey.e30.x"))
	f.Add([]byte(`ey.. SUAM`))
	f.Fuzz(func(t *testing.T, data []byte) {
		token, key, err := Credentials(data)
		if err != nil {
			if HasKey(err.Error()) {
				t.Errorf("%v", err)
			}
			return
		}
		id, err := key.PublicKey()
		if err != nil || subject(token) != id || !strings.Contains(string(data), token) {
			t.Errorf("%q, %s, %v", token, id, err)
		}
	})
}
