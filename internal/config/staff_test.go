package config

import (
	"fmt"
	"strings"
	"testing"
)

func TestStaff(t *testing.T) {
	for _, c := range []struct {
		conf     string
		admitted bool   // ann, with the password sesame
		says     string // an error or a warning
	}{
		{`edges { admins: { user: ann, password: sesame } }`, true, ""},
		{`edges { viewers: ann }, authorization { user: ann, password: sesame }`, true, ""},
		{`edges { viewers: [ann] }, accounts { A { users: [{ user: ann, password: sesame }] } }`, true, ""},
		{`edges { admins: [{ user: ann, password: sesame }] }, authorization { user: ann, password: other }`, true, ""},
		{`edges { admins: { user: ann, password: sesame } }`, true, "without an HTTP port"},
		{`edges { viewers: { user: ann, password: sesame } }, http: 8222`, true, "without TLS"},
		{`edges { admins: [ann] }`, false, "and so cannot log in"},
		{`edges { admins: [ann], users: [{ user: ann, password: sesame, streams: A }] }`, false, "and so cannot log in"},
		{`edges { admins: [ann] }, authorization { users: [{ user: ann, password: sesame }] }, no_auth_user: ann`, false, "and so cannot log in"},
		{`edges { admins: [{ user: ann }] }`, false, "password is missing"},
		{`edges { admins: [{ ann: sesame }] }`, false, "password is missing"},
		{`edges { admins: ["ann:sesame"] }`, false, "no colon"},
		{`edges { admins: { user: ann, password: "$apr1$sesame" } }`, false, "htpasswd -nB"},
		{`authorization { users: ["ann:sesame"] }`, false, "bad value"},
		{`accounts { A { users: "ann:sesame" } }`, false, "bad value"},
		{`edges { admins: [ann], viewers: [ann] }`, false, "listed twice"},
	} {
		cfg, err := Load(write(t, "hub.conf", c.conf), Hub)
		said, admitted := fmt.Sprint(err), false
		if err == nil {
			login, ok := cfg.FindStaff("ann")
			said, admitted = fmt.Sprint(cfg.Warnings), ok
			if ok && (login.Password != "sesame" || login.Admin != strings.Contains(c.conf, "admins")) {
				t.Errorf("%s: %+v", c.conf, login)
			}
		}
		if admitted != c.admitted || !strings.Contains(said, c.says) || strings.Contains(said, "sesame") {
			t.Errorf("%s: admitted %v: %s", c.conf, admitted, said)
		}
	}
}
