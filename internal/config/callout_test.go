package config

import (
	"reflect"
	"strings"
	"testing"

	"github.com/nats-io/nkeys"

	"petiole/internal/testkit/optest"
)

func publicOf(t *testing.T, kind nkeys.PrefixByte) string {
	t.Helper()
	_, key := optest.Pair(t, kind)
	return key
}

func TestCallout(t *testing.T) {
	issuer, xkey, user := publicOf(t, nkeys.PrefixByteAccount), publicOf(t, nkeys.PrefixByteCurve), publicOf(t, nkeys.PrefixByteUser)
	pair, err := nkeys.CreateAccount(nkeys.AlgMLDSA44)
	if err != nil {
		t.Fatal(err)
	}
	postQuantum, _ := pair.PublicKey()
	const accounts = "accounts { AUTH { users: [ { user: asker, password: p } ] }, APP { users: [ { user: al, password: p } ] } }\n"
	callout := func(rest string) string {
		return accounts + "authorization { users: [ { user: till, password: t }, { nkey: " + user + " } ], auth_callout { " + rest + " } }"
	}
	for _, tc := range []struct {
		text        string
		want        *Callout
		wrong, warn string
	}{
		{callout("issuer: " + issuer + ", auth_users: [ till, " + user + " ]"), &Callout{Issuer: issuer, Account: "$G", Users: []string{"till", user}}, "", ""},
		{callout("issuer: " + issuer + ", acc: AUTH, users: [ asker ], key: " + xkey + ", allowed_accounts: [ APP ]"), &Callout{issuer, "AUTH", []string{"asker"}, xkey, []string{"APP"}}, "", ""},
		{"authorization { user: a, password: b, auth_hook { issuer: " + issuer + ", auth_users: a } }", &Callout{Issuer: issuer, Account: "$G", Users: []string{"a"}}, "", ""},
		// A user without a password is valid, because the service authenticates it.
		{"authorization { users: [ { user: a, password: b }, { user: c } ], auth_callout { issuer: " + issuer + ", auth_users: a } }", &Callout{Issuer: issuer, Account: "$G", Users: []string{"a"}}, "", ""},
		{callout("issuer: " + issuer + ", auth_users: [ till, gone ]"), &Callout{Issuer: issuer, Account: "$G", Users: []string{"till", "gone"}}, "", `there is no user "gone"`},
		{callout("issuer: " + issuer + ", account: AUTH, auth_users: [ till ]"), &Callout{Issuer: issuer, Account: "AUTH", Users: []string{"till"}}, "", `none of these users is in account "AUTH"`},

		{callout("auth_users: [ till ]"), nil, "issuer is missing", ""},
		{callout("issuer: " + issuer), nil, "auth_users is missing", ""},
		{callout("issuer: " + postQuantum + ", auth_users: [ till ]"), nil, "cannot use ML-DSA-44", ""},
		{callout("issuer: " + user + ", auth_users: [ till ]"), nil, "accepted: the public account nkey", ""},
		{callout("issuer: " + issuer + ", xkey: " + issuer + ", auth_users: [ till ]"), nil, "accepted: the service's public xkey", ""},
		{callout("issuer: " + issuer + ", auth_users: [ gone ]"), nil, "none of these users exists", ""},
		{callout("issuer: " + issuer + ", auth_users: [ till ], account: NONE"), nil, `there is no account "NONE"`, ""},
		{callout("issuer: " + issuer + ", auth_users: [ till ], allowed_accounts: [ APP, NONE ]"), nil, `there is no account "NONE"`, ""},
		{"authorization { users: [ { user: a }, { user: c, password: d } ], auth_callout { issuer: " + issuer + ", auth_users: [ a, c ] } }", nil, "user \"a\" has no password", ""},
	} {
		cfg, err := Load(write(t, "x.conf", tc.text), Edge)
		switch {
		case tc.wrong != "":
			if err == nil || !strings.Contains(err.Error(), tc.wrong) || !strings.Contains(err.Error(), "x.conf:") {
				t.Errorf("%s: %v, want %s", tc.text, err, tc.wrong)
			}
			continue
		case err != nil:
			t.Errorf("%s: %v", tc.text, err)
			continue
		case !reflect.DeepEqual(cfg.Auth.Callout, tc.want):
			t.Errorf("%s: %+v, want %+v", tc.text, cfg.Auth.Callout, tc.want)
		}
		var warned string
		for _, w := range cfg.Warnings {
			warned += w.What
		}
		if !strings.Contains(warned, tc.warn) || (tc.warn == "") != (warned == "") {
			t.Errorf("%s: warnings %q, want %q", tc.text, warned, tc.warn)
		}
	}
}
