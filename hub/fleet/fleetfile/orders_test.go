package fleetfile

import (
	"strings"
	"testing"

	"petiole/hub/fleet/registry"
)

func TestOrdersPrintAsTheyWereWritten(t *testing.T) {
	entries := []string{
		`{ to: "cmd.{user}.>", within: "3d" }`,
		`{ from: "labels.line-{n}", to: "print.>", user: "mes", within: "1h0m0s" }`,
		`{ from: "erp.{name}", within: "7d" }`,
	}
	f, err := read(t, `export_defaults { origin: true, keep: "2d" }`+"\n"+`groups: [{ edges: [a1], prefix: "{name}", orders: [`+strings.Join(entries, ", ")+`] }]`)
	if err != nil {
		t.Fatal(err)
	}
	printed := Format(f.Groups, 0)
	for _, e := range entries {
		if !strings.Contains(printed, e) || strings.Contains(printed, "RECEIPTS") {
			t.Errorf("%s is not as in\n%s", e, printed)
		}
	}
	if again, err := read(t, printed); err != nil || !registry.SameGroups(again.Groups, f.Groups) {
		t.Errorf("the printed file differs: %v", err)
	}
	rights, err := f.Groups[0].Expand("a1")
	if err != nil || rights.Validate() != nil {
		t.Errorf("the plan needs %v: %v, %v", rights.Needs(), err, rights.Validate())
	}
}

func TestMistakesInOrders(t *testing.T) {
	for entry, want := range map[string]string{
		`{ to: "cmd.{user}.>" }`:                                        "within is missing",
		`{ to: "cmd.{user}.>", within: "2000d" }`:                       `from "1s" to "366d"`,
		`{ to: "cmd/{user}/#", within: "1d" }`:                          "to is a subject",
		`{ to: "cmd.>", within: "1d" }`:                                 "to names no addressee",
		`{ to: "cmd.m-{user}.>", within: "1d" }`:                        "as a whole token",
		`{ to: "{user}.{client}", within: "1d" }`:                       "once",
		`{ to: "cmd.{name}.>", within: "1d" }`:                          "no other placeholder",
		`{ to: "cmd.{user}.>", user: mes, within: "1d" }`:               "keep one of them",
		`{ user: mes, within: "1d" }`:                                   "user needs to",
		`{ to: "$SYS.{user}", within: "1d" }`:                           "must not begin with $",
		`{ from: "{name}.orders", within: "1d" }`:                       "takes no placeholder",
		`{ from: "orders.>", within: "1d" }`:                            "the beginning of a subject",
		`{ from: "orders/{name}", within: "1d" }`:                       "from",
		`{ from: "kv_a.{name}", within: "1d" }`:                         "reserved",
		`{ within: "1d" }, { from: "orders.all", within: "1d" }`:        "an earlier entry has the stream ORDERS",
		`{ to: "cmd.{user}.>", within: "1d", stream: A }`:               "unknown key",
		`{ from: "_INBOX.{name}", to: "cmd.{user}.>", within: "1d" }`:   "from must be",
		`{ from: "a_receipts.x", to: "cmd.{client}.>", within: "10m" }`: "reserved",
	} {
		_, err := read(t, "groups: [\n{ edges: [a], orders: ["+entry+"] }\n]\n")
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), "f:2") {
			t.Errorf("%s: %v, want %s", entry, err, want)
		}
	}
}
