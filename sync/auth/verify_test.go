package auth

import (
	"bytes"
	"testing"

	"github.com/nats-io/nkeys"

	"petiole/sync/frame"
)

// A proof recorded on one connection is invalid on another.
func TestProofIsBoundToConnection(t *testing.T) {
	const password = "correct horse"
	device, err := nkeys.CreateUser(nkeys.AlgEd25519)
	if err != nil {
		t.Fatal(err)
	}
	v, err := NewVerifier([]User{{Name: "edge", Password: password}}, nil, nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	cred, err := LoadCredentials(device, Login{User: "edge", Password: password})
	if err != nil {
		t.Fatal(err)
	}
	one, two := bytes.Repeat([]byte{1}, 32), bytes.Repeat([]byte{2}, 32)
	h, err := cred.SignHello(frame.Hello{MaxVersion: 1}, one)
	if err != nil {
		t.Fatal(err)
	}
	h.Signed = h.AppendSigned(nil)
	if _, refused, why := v.Verify(&h, one, ""); refused != nil {
		t.Errorf("refused on its own connection: %v", why)
	}
	if _, refused, _ := v.Verify(&h, two, ""); refused == nil {
		t.Error("accepted on another connection")
	}
	h.Name = "other"
	h.Signed = h.AppendSigned(nil)
	if _, refused, _ := v.Verify(&h, one, ""); refused == nil {
		t.Error("accepted with a changed field")
	}
}

func TestMatch(t *testing.T) {
	for _, c := range []struct {
		p, s string
		want bool
	}{
		{"*", "X", true},
		{"PLANT", "PLANT", true},
		{"PLANT", "PLANTX", false},
		{"PLANT*", "PLANTX", true},
		{"*_RAW", "A_RAW", true},
		{"A*B*C", "AxxBC", true},
		{"A*B*C", "AxxC", false},
		{"", "X", false},
		{"**", "", true},
	} {
		if got := match(c.p, c.s); got != c.want {
			t.Errorf("match(%q, %q) = %v", c.p, c.s, got)
		}
	}
}
