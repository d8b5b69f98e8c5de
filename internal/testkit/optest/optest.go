// Package optest makes operators, accounts and users for tests, as nsc does.
package optest

import (
	"crypto/rand"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nkeys"
)

// Pair returns a new key pair of a kind, and its public key. Its algorithm is Ed25519, or X25519 for a curve key.
func Pair(t testing.TB, kind nkeys.PrefixByte) (nkeys.KeyPair, string) {
	t.Helper()
	var seed [32]byte
	rand.Read(seed[:])
	return PairOfSeed(t, kind, seed)
}

// PairOfSeed is like [Pair], and returns the same pair for the same seed.
func PairOfSeed(t testing.TB, kind nkeys.PrefixByte, seed [32]byte) (nkeys.KeyPair, string) {
	t.Helper()
	algorithm := nkeys.AlgEd25519
	if kind == nkeys.PrefixByteCurve {
		algorithm = nkeys.AlgX25519
	}
	pair, err := nkeys.FromRawSeed(kind, algorithm, seed[:])
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return pair, key
}

// Operator signs accounts.
type Operator struct {
	t    testing.TB
	pair nkeys.KeyPair // signs accounts
	Key  string
	JWT  string
}

// NewOperator returns a new operator.
func NewOperator(t testing.TB, edit ...func(*jwt.OperatorClaims)) *Operator {
	t.Helper()
	o := &Operator{t: t}
	o.pair, o.Key = Pair(t, nkeys.PrefixByteOperator)
	c := jwt.NewOperatorClaims(o.Key)
	c.Name = "OP"
	for _, fn := range edit {
		fn(c)
	}
	o.JWT = encode(t, c, o.pair)
	return o
}

// SignWith makes the operator sign further accounts with another key.
func (o *Operator) SignWith(pair nkeys.KeyPair) { o.pair = pair }

// Account is an account of an operator.
type Account struct {
	o      *Operator
	Pair   nkeys.KeyPair
	Key    string
	Claims *jwt.AccountClaims
	JWT    string
}

// Account returns a new account.
func (o *Operator) Account(name string, edit ...func(*jwt.AccountClaims)) *Account {
	o.t.Helper()
	a := &Account{o: o}
	a.Pair, a.Key = Pair(o.t, nkeys.PrefixByteAccount)
	a.Claims = jwt.NewAccountClaims(a.Key)
	a.Claims.Name = name
	a.Edit(edit...)
	return a
}

// Edit changes the account, and returns its new JWT.
func (a *Account) Edit(edit ...func(*jwt.AccountClaims)) string {
	a.o.t.Helper()
	for _, fn := range edit {
		fn(a.Claims)
	}
	a.JWT = encode(a.o.t, a.Claims, a.o.pair)
	return a.JWT
}

// User is a user of an account.
type User struct {
	t    testing.TB
	Pair nkeys.KeyPair
	Key  string
	JWT  string
}

// User returns a new user, signed by the account.
func (a *Account) User(name string, edit ...func(*jwt.UserClaims)) *User {
	a.o.t.Helper()
	return a.SignedBy(a.Pair, name, edit...)
}

// SignedBy returns a new user, signed by a key of the account.
func (a *Account) SignedBy(signer nkeys.KeyPair, name string, edit ...func(*jwt.UserClaims)) *User {
	t := a.o.t
	t.Helper()
	u := &User{t: t}
	u.Pair, u.Key = Pair(t, nkeys.PrefixByteUser)
	c := jwt.NewUserClaims(u.Key)
	c.Name = name
	if key, err := signer.PublicKey(); err != nil || key != a.Key {
		c.IssuerAccount = a.Key
	}
	for _, fn := range edit {
		fn(c)
	}
	u.JWT = encode(t, c, signer)
	return u
}

// Scoped prepares a user to be signed by a scoped key, and adds tags.
func Scoped(tags ...string) func(*jwt.UserClaims) {
	return func(c *jwt.UserClaims) {
		c.SetScoped(true)
		c.Tags.Add(tags...)
	}
}

// Expires sets the expiry of a user's JWT.
func Expires(at time.Time) func(*jwt.UserClaims) {
	return func(c *jwt.UserClaims) { c.Expires = at.Unix() }
}

// Creds writes a credentials file and returns its name.
func (u *User) Creds() string {
	u.t.Helper()
	seed, err := u.Pair.Seed()
	if err != nil {
		u.t.Fatal(err)
	}
	text, err := jwt.FormatUserConfig(u.JWT, seed)
	if err != nil {
		u.t.Fatal(err)
	}
	name := filepath.Join(u.t.TempDir(), "user.creds")
	if err := os.WriteFile(name, text, 0o600); err != nil {
		u.t.Fatal(err)
	}
	return name
}

func encode(t testing.TB, c jwt.Claims, pair nkeys.KeyPair) string {
	t.Helper()
	token, err := c.Encode(pair)
	if err != nil {
		t.Fatal(err)
	}
	return token
}
