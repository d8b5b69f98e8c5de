package secret

import (
	"strings"
	"testing"

	"github.com/nats-io/nkeys"
	"golang.org/x/crypto/bcrypt"
)

func newSeed(t *testing.T) string {
	t.Helper()
	pair, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	seed, err := pair.Seed()
	if err != nil {
		t.Fatal(err)
	}
	return string(seed)
}

func TestMask(t *testing.T) {
	seed := newSeed(t)
	for value, want := range map[string]string{
		"quic://hub:7423":                "quic://hub:7423",
		"quic://u:p@ss/w:rd?@hub:7423":   "quic://[REDACTED]@hub:7423",
		"quic://u:my secret\n@hub":       "quic://[REDACTED]@hub",
		"u:secret@hub:7423":              "[REDACTED]@hub:7423",
		"quic://hub/?password=secret":    "quic://hub/?[REDACTED]",
		"pg://u@h/db?password=secret":    "[REDACTED]@h/db?[REDACTED]",
		"pg://h/db?password=se@cret":     "pg://[REDACTED]",
		"somebody@example.com":           "somebody@example.com",
		seed:                             "[REDACTED]",
		seed[:50]:                        "[REDACTED]",
		"a " + seed + ".nk":              "a [REDACTED].nk",
		"$2a$11$abcdefghijklmnopqrstuv.": "[REDACTED]",
		"SENSORS_OF_PLANT_7":             "SENSORS_OF_PLANT_7",
		"UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4": "UDXU4RCSJNZOIQHZNWXHXORDPRTGNJAHAHFRGZNEEJCPQTT2M7NLCNF4",
	} {
		if got := Mask(value); got != want {
			t.Errorf("%q: %q, want %q", value, got, want)
		}
	}
}

func TestMaskKeys(t *testing.T) {
	got := MaskKeys(`cannot use "nats://u:secret@host:4222" and tls://secret@host, ask me@example.com: see quic://host:7423`)
	if want := `cannot use "nats://[REDACTED]@host:4222" and tls://[REDACTED]@host, ask me@example.com: see quic://host:7423`; got != want {
		t.Error(got)
	}
}

func TestMaskKeysHidesAPasswordParameter(t *testing.T) {
	if got := MaskKeys(`"pg://h?sslpassword=se@cret&a=b" fails`); strings.Contains(got, "cret") || !strings.HasSuffix(got, `&a=b" fails`) {
		t.Error(got)
	}
}

func TestAdviceKeepsItsExample(t *testing.T) {
	advice := "accepted: nats-route://" + ExampleLogin + "host:port"
	if got := MaskKeys(advice + ", not nats://u:" + ExampleLogin + "host"); got != advice+", not nats://[REDACTED]@host" {
		t.Error(got)
	}
}

func TestCheck(t *testing.T) {
	made, err := bcrypt.GenerateFromPassword([]byte("x"), bcrypt.MinCost)
	if err != nil {
		t.Fatal(err)
	}
	good := string(made)
	for _, s := range []string{good, strings.Replace(good, "$2a", "$2b", 1), strings.Replace(good, "$2a", "$2y", 1), "", "plain", "$2.50", "$2a"} {
		if err := Check(s); err != nil {
			t.Errorf("%q: %v", s, err)
		}
		if IsHash(s) != (len(s) == 60) {
			t.Errorf("%q: hash %v", s, IsHash(s))
		}
	}
	for _, s := range []string{"$2a$11$...", good[:59], good + "x", good[:59] + "!", "$2$11$x", "$2a$99" + good[6:]} {
		if Check(s) == nil {
			t.Errorf("%q is taken for a password", s)
		}
	}
}

func TestUserSeed(t *testing.T) {
	seed := newSeed(t)
	for _, text := range []string{seed, " \t" + seed + "\r\n", "\ufeff" + seed, "\xff\xfe" + strings.Join(strings.Split(seed, ""), "\x00") + "\x00", "-----BEGIN USER NKEY SEED-----\n" + seed + "\n------END USER NKEY SEED------\n"} {
		pair, err := UserSeed([]byte(text))
		if err != nil {
			t.Errorf("%q: %v", text, err)
			continue
		}
		if got, _ := pair.Seed(); string(got) != seed {
			t.Errorf("%q: another seed", text)
		}
	}
	for _, text := range []string{"", seed[:57], strings.ToLower(seed), "SA" + seed[2:]} {
		if _, err := UserSeed([]byte(text)); err == nil {
			t.Errorf("%q holds a seed", text)
		}
	}
}
