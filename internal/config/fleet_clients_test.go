package config

import (
	"fmt"
	"strings"
	"testing"
)

func loadClients(t *testing.T, block string) ([]*Problem, error) {
	_, warnings, err := LoadFleet(fileWith(t, `groups: [{ edges: ["*"], clients { `+block+` } }]`))
	return warnings, err
}

func TestPlannedPermissionsNeedBothDirections(t *testing.T) {
	for permissions, missing := range map[string]string{
		``:                                     "publish",
		`subscribe: a`:                         "publish",
		`subscribe: a, publish: []`:            "publish",
		`subscribe: a, allow_responses: false`: "publish",
		`publish: a`:                           "subscribe",
		`allow_responses: true`:                "subscribe",
		`subscribe: a, allow_responses: true`:  "",
		`sub: a, pub { deny: ">" }`:            "",
		`publish: a, subscribe { deny: ">" }`:  "",
		`publish: ">", subscribe: ">"`:         "",
	} {
		for _, block := range []string{
			"users: [{ user: u, passwords: [jan], permissions { " + permissions + " } }]",
			"users: [{ user: u, passwords: [jan] }], default_permissions { " + permissions + " }",
		} {
			_, err := loadClients(t, block)
			if missing == "" && err != nil || missing != "" && !strings.Contains(fmt.Sprint(err), "no subjects for `"+missing) {
				t.Errorf("%s: got %v, want it to miss %q", block, err, missing)
			}
		}
	}
}

func TestAdviceKeepsPlaceholders(t *testing.T) {
	const permissions = `permissions { publish: "a.{name}.{user}", subscribe: "orders/{name}/{user}/#" }`
	for _, block := range []string{
		"users: [{ user: u, passwords: [jan], " + permissions + " }]",
		"users: [{ user: u, passwords: [jan] }], default_" + permissions,
	} {
		warnings, err := loadClients(t, block)
		if err != nil || len(warnings) != 1 || !strings.Contains(fmt.Sprint(warnings), `write "orders.{name}.{user}.>"`) {
			t.Errorf("%s: got %v, %v", block, warnings, err)
		}
	}
}

func TestPastedACL(t *testing.T) {
	for subject, want := range map[string]string{
		"topic read cmd/%u/#":   "write \"topic cmd/{user}/#\" in `subscribe`",
		"topic write m/{user}":  "write \"topic m/{user}\" in `publish`",
		"topic readwrite m/+":   "write \"topic m/+\" in both",
		"topic deny m/secret":   "write \"topic m/secret\" in the lists `deny`",
		"topic m/%c/#":          `write "topic m/{user}/#", and name each device's user like its client ID`,
		"cmd/%u/#":              `write "topic cmd/{user}/#"`,
		"cmd.%u.>":              `write "cmd.{user}.>"`,
		"pattern cmd/%u":        `write "topic cmd/{user}"`,
		"topic read/{user}/#":   "",
		"topic reading room/#":  "",
		"topic humidity/100%/#": "",
	} {
		warnings, err := loadClients(t, fmt.Sprintf(`users: [{ user: u, passwords: jan }, { user: v, passwords: jan }], default_permissions { publish: a, subscribe: %q }`, subject))
		if err != nil || len(warnings) != min(len(want), 1) || !strings.Contains(fmt.Sprint(warnings), want) {
			t.Errorf("%s: got %v, %v, want %s", subject, warnings, err, want)
		}
	}
}

func TestUsersWithoutPermissionsGetThoseOfThePlan(t *testing.T) {
	for entries, want := range map[string]string{
		`exports: [{ subjects: "topic a/+", to: A }], live: [{ up: "b.>" }, { down: "c.>" }]`: "publish [$SYS.REQ.HUB.STATE a.* b.>], subscribe [_INBOX.> c.> connection.*.state]",
		`imports: [{ stream: C, filter: "{name}.c.>", prefix: "{name}", deliver: true }]`:     "$JS.ACK.C.> $JS.API.CONSUMER.*.C ",
		`imports: [{ stream: C, filter: "{name}.d.>", prefix: "{name}", deliver: true }]`:     "subscribe [_INBOX.> connection.*.state d.>]",
		`imports: [{ bucket: NORTH, as: PRICES }]`:                                            "$JS.API.DIRECT.GET.KV_PRICES.>",
		`exports: [{ stream: KV_STOCK, to: KV_STOCK }]`:                                       "$KV.STOCK.>",
		`orders: [{ to: "cmd.{user}.>", within: "1d" }]`:                                      "publish [$SYS.REQ.HUB.STATE], subscribe [_INBOX.> cmd.u.> ",
		`orders: [{ to: "cmd.>", user: other, within: "1d" }]`:                                "subscribe [_INBOX.> connection.*.state]",
		`exports: [{ subjects: ">", to: A }]`:                                                 "could delete unsent messages",
		`live: [{ up: "*.>" }]`:                                                               "could delete unsent messages",
		`exports: [{ stream: OWN, to: A }]`:                                                   "its export names no subjects",
		`imports: [{ stream: C, deliver: true }]`:                                             "that import has no filter",
	} {
		f, warnings, err := LoadFleet(fileWith(t, `groups: [{ edges: ["*"], clients { users: [{ user: u, passwords: [jan] }] }, `+entries+` }]`))
		got := fmt.Sprint(warnings, err)
		if err == nil {
			p := f.Groups[0].Plan.Clients.Users[0].Permissions
			got += fmt.Sprintf("publish %v, subscribe %v", p.Publish.Allow, p.Subscribe.Allow)
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: got %s, want %s", entries, got, want)
		}
	}
}
