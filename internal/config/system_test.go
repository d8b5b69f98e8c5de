package config

import (
	"strings"
	"testing"
)

func TestSystemAccount(t *testing.T) {
	const accounts = "accounts { A { users: [ { user: a, password: p } ] } }\n"
	for _, tc := range []struct{ text, account, wrong string }{
		{accounts, "", ""},
		{accounts + "system_account: A", "A", ""},
		{"system: A\n" + accounts, "A", ""},
		{"accounts { $SYS { users: [ { user: a, password: p } ] } }", "$SYS", ""}, // an account named $SYS is the system account by default, as with nats-server
		{"system_account: \"$SYS\"", "", ""},                                      // $SYS is named but not configured, so it has no users, and the server runs without a system account
		{accounts + "system_account: B", "", `there is no account "B"`},
		{"accounts { A { jetstream: enabled } }\nsystem_account: A", "", `the system account "A" cannot have JetStream`},
		{"system_account: \"$G\"", "", `there is no account "$G"`},
	} {
		cfg, err := Load(write(t, "x.conf", tc.text), Edge)
		switch {
		case tc.wrong != "":
			if err == nil || !strings.Contains(err.Error(), tc.wrong) {
				t.Errorf("%s: %v, want %s", tc.text, err, tc.wrong)
			}
		case err != nil:
			t.Errorf("%s: %v", tc.text, err)
		case cfg.SystemAccount != tc.account:
			t.Errorf("%s: %q, want %q", tc.text, cfg.SystemAccount, tc.account)
		}
	}
}

// A file with only the system account lets clients without a login in, as nats-server does.
func TestGuests(t *testing.T) {
	const system = "accounts { $SYS { users: [ { user: admin, password: p } ] } }\n"
	for text, want := range map[string]bool{
		system: true,
		"system_account: S, accounts { S { users: [ { user: admin, password: p } ] } }": true,
		system + "authorization { timeout: 1 }":                                         false,
		system + "authorization { users: [ { user: a, password: p } ] }":                false,
		system + "no_auth_user: admin":                                                  false,
		"accounts { A {}, $SYS { users: [ { user: admin, password: p } ] } }":           false,
		"accounts { A { users: [ { user: a, password: p } ] } }":                        false,
	} {
		cfg, err := Load(write(t, "x.conf", text), Edge)
		if err != nil {
			t.Errorf("%s: %v", text, err)
		} else if cfg.Auth.Guests != want || cfg.needsLogin() == want {
			t.Errorf("%s: guests %t, open %t, want %t", text, cfg.Auth.Guests, !cfg.needsLogin(), want)
		}
	}
}
