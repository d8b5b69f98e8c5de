package config

import (
	"reflect"
	"strings"
	"testing"
	"time"

	"petiole/internal/nats/access/accounts"
)

func TestAccounts(t *testing.T) {
	cfg, err := Load(write(t, "x.conf", `
jetstream: true
accounts {
  LINE {
    users: [ { user: plc, password: p }, { user: hmi, password: h, permissions: { publish: "cmd.>" } } ]
    default_permissions { publish: "line.>" }
    exports: [
      { stream: "line.*.state" }
      { service: "line.stop", accounts: [ OFFICE ], response_type: stream, response_threshold: "5s", latency: { subject: slow, sampling: "10%" }, allow_trace: true }
      { stream: "to.*.>", account_token_position: 2 }
    ]
    mappings { "line.old": "line.new" }
    msg_trace: traces
    limits { max_connections: 20, max_subs: 5, max_payload: 1KB }
    jetstream { max_store: 1GB, streams: 5, max_bytes_required: true }
  }
  OFFICE {
    users: [ { user: boss, password: b } ]
    imports: [
      { stream: { account: LINE, subject: "line.*.state" }, prefix: "factory", allow_trace: true }
      { service: { account: LINE, subject: "line.stop" }, to: "stop", share: true }
      { stream: { account: LINE, subject: "to.OFFICE.>" }, to: "mine.>" }
    ]
  }
}
authorization { default_permissions { publish: "x" }, users: [ { user: till, password: t } ] }
no_auth_user: boss
`), Hub)
	if err != nil {
		t.Fatal(err)
	}
	type user struct{ name, account, publish string }
	var users []user
	for _, u := range cfg.Auth.Users {
		may := ""
		if u.Permissions != nil {
			may = strings.Join(u.Permissions.Publish.Allow, ",")
		}
		users = append(users, user{u.Name, u.Account, may})
	}
	if want := []user{{"plc", "LINE", "line.>"}, {"hmi", "LINE", "cmd.>"}, {"boss", "OFFICE", ""}, {"till", "", "x"}}; !reflect.DeepEqual(users, want) {
		t.Errorf("users %v, want %v", users, want)
	}
	line, office := cfg.Accounts[0], cfg.Accounts[1]
	if want := (accounts.Account{Name: "LINE", Exports: []accounts.Export{
		{Subject: "line.*.state"},
		{Subject: "line.stop", Service: true, Accounts: []string{"OFFICE"}, Answers: accounts.Stream, Threshold: 5 * time.Second, Latency: accounts.Latency{Subject: "slow", Sampling: 10}, AllowTrace: true},
		{Subject: "to.*.>", Position: 2},
	}}); !reflect.DeepEqual(line.Account, want) {
		t.Errorf("%+v\nwant %+v", line.Account, want)
	}
	if line.MaxConn != 20 || line.MaxSubs != 5 || line.MaxPayload != 1024 || line.TraceDest != "traces" || line.TraceSampling != 100 || !reflect.DeepEqual(line.JetStream, &AccountJetStream{MaxStore: 1 << 30, MaxStreams: 5, NeedMaxBytes: true}) || len(line.Mappings) != 1 {
		t.Errorf("%+v", line)
	}
	if want := (accounts.Account{Name: "OFFICE", Imports: []accounts.Import{
		{Account: "LINE", Subject: "line.*.state", To: "factory.line.*.state", AllowTrace: true},
		{Service: true, Account: "LINE", Subject: "line.stop", To: "stop", Share: true},
		{Account: "LINE", Subject: "to.OFFICE.>", To: "mine.>"},
	}}); !reflect.DeepEqual(office.Account, want) {
		t.Errorf("%+v\nwant %+v", office.Account, want)
	}
	if cfg, err = Load(write(t, "x.conf", `accounts: [ A, B ]`), Edge); err != nil || len(cfg.Accounts) != 2 {
		t.Errorf("%+v, %v", cfg, err)
	}
}

func TestMistakesInAccounts(t *testing.T) {
	for text, want := range map[string]string{
		`accounts { $G { } }`:                                                                        "FILE:1: accounts.$G: $G is the account of users who belong to no other",
		"accounts { A { msg_trace: \"a.*\" } }":                                                      "FILE:1: accounts.A.msg_trace: bad value",
		"accounts { A { msg_trace: { sampling: 10 } } }":                                             "FILE:1: accounts.A.msg_trace: the destination subject is missing",
		"accounts { A { msg_trace: { dest: t, sampling: \"101%\" } } }":                              "FILE:1: accounts.A.msg_trace.sampling: bad value",
		"accounts { A { exports: [ { stream: a, allow_trace: true } ] } }":                           "FILE:1: accounts.A.exports[0]",
		"accounts { A { imports: [ { service: { account: B, subject: b }, allow_trace: true } ] } }": "FILE:1: accounts.A.imports[0]: allow_trace is for streams",

		`accounts: [ A, A ]`: `FILE:1: accounts: account "A" appears twice`,
		"accounts {\n A { users: [ { user: u, password: p } ] }\n B { users: [ { user: u, password: q } ] }\n}":         `FILE:3: accounts.B.users: user "u" appears twice; keep one of them`,
		"accounts { A { users: [ { user: u, password: p } ] } }\nauthorization { users: [ { user: u, password: q } ] }": `FILE:2: authorization: user "u" appears twice`,
		"accounts { A { users: [ { user: u, password: p } ] } }\nauthorization { user: v, password: q }":                `FILE:2: authorization: users excludes user and token`,
		"accounts { A { jetstream: maybe } }":                                                 "FILE:1: accounts.A.jetstream: bad value",
		"accounts { A { exports: [ { stream: a, response_type: single } ] } }":                "FILE:1: accounts.A.exports[0]: response_type, response_threshold, latency and allow_trace are for services",
		"accounts { A { exports: [ { service: a, stream: b } ] } }":                           "FILE:1: accounts.A.exports[0]: neither stream nor service",
		"accounts { A { exports: [ { stream: a.b, account_token_position: 2 } ] } }":          `FILE:1: accounts.A.exports[0]: token 2 of "a.b" is not the wildcard`,
		"accounts {\n A { }\n B { imports: [\n { stream: { account: A, subject: x } } ] }\n}": `FILE:4: accounts.B.imports[0]: account "A" does not export stream "x" to "B"; add it to the exports of A`,
		"accounts { B { imports: [ { service: { account: \"$G\", subject: x } } ] } }":        `FILE:1: accounts.B.imports[0]: there is no account "$G"`,
		"accounts { A { exports: [ { stream: x, accounts: [ TYPO ] } ] } }":                   `FILE:1: accounts: A exports "x" to "TYPO", and there is no such account`,
		"accounts { B { imports: [ { service: { account: A } } ] } }":                         `FILE:1: accounts.B.imports[0]: account or subject is missing`,
		"accounts {\n A { exports: [ { service: q } ], imports: [ { service: { account: B, subject: q } } ] }\n B { exports: [ { service: q } ]\n imports: [ { service: { account: A, subject: q } } ] } }": `FILE:4: accounts.B.imports[0]: the imports form a cycle: B → A → B; remove one of these imports`,
	} {
		path := write(t, "x.conf", text)
		_, err := Load(path, Edge)
		if err == nil || !strings.HasPrefix(strings.ReplaceAll(err.Error(), path, "FILE"), want) {
			t.Errorf("%q:\ngot  %v\nwant %s", text, err, want)
		}
	}
}
