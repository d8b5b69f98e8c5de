package admission

import (
	"slices"
	"testing"

	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
	"petiole/sync/auth"
)

func TestRightsOfListedLogins(t *testing.T) {
	c := &config.Config{Edges: &config.Edges{Users: []config.EdgeUser{
		{User: "shop", Rights: plan.Rights{Subscribe: plan.Permission{Allow: []string{"{name}.>", "news"}}}},
		{User: "old"},
	}}}
	rights := Rights(func() *config.Config { return c }, func(_, token string) bool { return token == "store_1" })
	if r := rights(&auth.Identity{User: "shop", Name: "till 7"}); r == nil || !r.MayReceive("till_7.cmd", "") || r.MayReceive("till_8.cmd", "") {
		t.Errorf("got %+v", r)
	}
	for _, id := range []*auth.Identity{{User: "old", Name: "a"}, {User: "gone", Name: "a"}, {User: "shop", Name: "store.1"}} {
		if r := rights(id); r != nil {
			t.Errorf("%s as %s has %+v", id.Name, id.User, r)
		}
	}
}

// An edge with a JWT may publish exactly where a client with that JWT may.
func TestRightsOfAJWT(t *testing.T) {
	for _, p := range []*broker.Permissions{
		nil,
		{Publish: broker.SubjectPermission{Deny: []string{"$JS.>"}}},
		{Publish: broker.SubjectPermission{Allow: []string{"a.>"}, Deny: []string{"a.b"}}},
		{Responses: &broker.ResponsePermission{}},
	} {
		r := jwtRights(p)
		for _, s := range []string{"a.a", "a.b", "b", "$JS.API.INFO"} {
			if r.MayPublish(s) != p.MayPublish(s) {
				t.Errorf("%+v: publishing to %s: %v", p, s, r.MayPublish(s))
			}
		}
		if r.MayRead("S", "") != p.MayPublish(plan.ReadSubject("S", "")) {
			t.Errorf("%+v: reading: %v", p, r.MayRead("S", ""))
		}
	}
}

// A denial that was written for a leaf node holds for an edge.
func TestDenialWithADomain(t *testing.T) {
	requests := []string{"$JS.API.STREAM.DELETE.S", "$JS.API.INFO", "$KV.B.k"}
	for deny, want := range map[string][]string{
		"$JS.corp.API.STREAM.DELETE.>": requests[:1],
		"$JS.hub.API.STREAM.DELETE.*":  requests[:1],
		"$JS.*.API.STREAM.>":           requests[:1],
		"$JS.corp.API.$KV.B.>":         requests[2:],
		"$JS.corp.>":                   requests,
		"$JS.>":                        requests[:2],
		"$JS.other.API.>":              nil,
		"$JS.corp.API":                 nil,
	} {
		c := &config.Config{Edges: &config.Edges{Users: []config.EdgeUser{
			{User: "shop", Rights: plan.Rights{Publish: plan.Permission{Allow: []string{">"}, Deny: []string{deny}}}},
		}}}
		c.JetStream.Domain = "corp"
		r := Rights(func() *config.Config { return c }, func(_, _ string) bool { return false })(&auth.Identity{User: "shop", Name: "a"})
		if got := slices.DeleteFunc(slices.Clone(requests), r.MayPublish); !slices.Equal(got, want) {
			t.Errorf("%s denies %q", deny, got)
		}
	}
}
