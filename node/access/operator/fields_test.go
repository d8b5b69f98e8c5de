package operator

import (
	"os"
	"reflect"
	"strings"
	"testing"

	"github.com/nats-io/jwt/v2"

	"petiole/internal/testkit/optest"
)

// The manual must list every field of the JWT claims. A newer JWT library may add fields that grant
// or limit something, and each needs a decision on whether to support it.
func TestManualListsEveryField(t *testing.T) {
	text, err := os.ReadFile("../../../docs/reference/configuration.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), "### JWT fields")
	section, _, _ = strings.Cut(section, "\n#")
	var walk func(reflect.Type)
	walk = func(typ reflect.Type) {
		switch typ.Kind() {
		case reflect.Pointer, reflect.Slice, reflect.Map:
			walk(typ.Elem())
		case reflect.Struct:
			for field := range typ.Fields() {
				name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
				if name != "" && name != "nats" && !strings.Contains(section, "`"+name+"`") {
					t.Errorf("docs/reference/configuration.md lists %s of %s neither as enforced nor as ignored", name, typ)
				}
				walk(field.Type)
			}
		}
	}
	for _, claims := range []any{jwt.OperatorClaims{}, jwt.AccountClaims{}, jwt.UserClaims{}, jwt.ActivationClaims{}, jwt.UserScope{}} {
		walk(reflect.TypeOf(claims))
	}
}

func TestLimitsOfSharing(t *testing.T) {
	op := optest.NewOperator(t)
	other := op.Account("B")
	for want, limit := range map[string]func(*jwt.OperatorLimits){
		"":                 func(l *jwt.OperatorLimits) { l.Imports, l.Exports = 1, 1 },
		"more imports":     func(l *jwt.OperatorLimits) { l.Imports = 0 },
		"more exports":     func(l *jwt.OperatorLimits) { l.Exports = 0 },
		"wildcard exports": func(l *jwt.OperatorLimits) { l.Exports, l.WildcardExports = 1, false },
	} {
		a := op.Account("A", func(c *jwt.AccountClaims) {
			c.Exports.Add(&jwt.Export{Subject: "a.*", Type: jwt.Stream})
			c.Imports.Add(&jwt.Import{Account: other.Key, Subject: "b", Type: jwt.Stream})
			limit(&c.Limits)
		})
		if _, err := trusting(t, op).Account(a.JWT); !says(err, want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
