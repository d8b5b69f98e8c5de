package config

import (
	"fmt"
	"slices"
	"testing"
)

func TestTopicsInAServersPermissions(t *testing.T) {
	for _, form := range []string{
		"authorization { users: [{ user: u, password: p, permissions { %s } }] }",
		"authorization { default_permissions { %s }, users: [{ user: u, password: p }] }",
		"accounts { A { users: [{ user: u, password: p, permissions { %s } }] } }",
	} {
		c, err := Load(fileWith(t, fmt.Sprintf(form, `publish: "topic york/+/temp", subscribe { allow: "jobs workers", deny: "topic york/#" }`)), Hub)
		if err != nil {
			t.Fatal(err)
		}
		p := c.Auth.Users[0].Permissions
		got := slices.Concat(p.Publish.Allow, p.Subscribe.Allow, p.Subscribe.Deny)
		if want := []string{"york.*.temp", "jobs workers", "york.>", "york"}; !slices.Equal(got, want) {
			t.Errorf("%s: got %q, want %q", form, got, want)
		}
	}
}
