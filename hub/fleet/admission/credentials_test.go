package admission

import (
	"errors"
	"strings"
	"testing"

	"petiole/internal/nats/broker"
	"petiole/sync/frame"
)

// An edge may export to the streams that its user may create.
func TestGrant(t *testing.T) {
	list := func(allow ...string) *broker.Permissions {
		return &broker.Permissions{Publish: broker.SubjectPermission{Allow: allow}}
	}
	forbidding := list()
	forbidding.Publish.Deny = []string{"$JS.API.STREAM.CREATE.S"}
	for name, c := range map[string]struct {
		p          *broker.Permissions
		may, named bool
	}{
		"nothing is forbidden":          {nil, true, false},
		"the whole API":                 {list("$JS.API.>"), true, false},
		"all streams":                   {list("$JS.API.STREAM.CREATE.*"), true, false},
		"this one":                      {list("a", "$JS.API.STREAM.CREATE.S"), true, true},
		"another":                       {list("$JS.API.STREAM.CREATE.T"), false, false},
		"changing it only":              {list("$JS.API.STREAM.UPDATE.S"), false, false},
		"publishing to its subjects":    {list("s.>"), false, false},
		"all but this one":              {forbidding, false, false},
		"answers to what it is asked":   {&broker.Permissions{Responses: &broker.ResponsePermission{}}, false, false},
		"subscribing, and nothing else": {&broker.Permissions{Subscribe: broker.SubjectPermission{Allow: []string{"x"}}}, true, false},
	} {
		g := grant(&broker.Admission{User: &broker.User{NKey: "U", Account: "A", Permissions: c.p}})
		if may, named := g.MayWrite("S"); may != c.may || may && named != c.named || g.Account != "A" || g.User != "U" {
			t.Errorf("%s: %v, named %v, of %s", name, may, named, g.Account)
		}
	}
}

// When an edge's login is refused, the edge receives only the reasons that it can act on. The error
// for the hub's log keeps all details.
func TestRefusalOfCredentials(t *testing.T) {
	for err, want := range map[error]string{
		broker.ErrRevoked:        "has revoked these credentials",
		broker.ErrExpired:        "or they do not count at this time of day",
		broker.ErrAccountExpired: "the account of these credentials has expired",
		errors.New("a secret"):   "its log says why",
	} {
		got := refusal(err)
		var fe *frame.Error
		if !errors.As(got, &fe) || fe.Code != frame.CodeAuth || !strings.Contains(fe.Text, want) || strings.Contains(fe.Text, "secret") || !errors.Is(got, err) {
			t.Errorf("%v: %v", err, got)
		}
	}
}
