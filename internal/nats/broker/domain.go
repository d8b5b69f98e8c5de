package broker

import (
	"cmp"
	"slices"
	"strings"

	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
)

// newMap compiles an account's subject mappings. It adds mappings that turn the subjects below a
// JetStream domain's prefix into the ordinary JetStream subjects. The account's own mappings and
// imports under that prefix take precedence.
func newMap(a *AccountOptions, o *Options) (*transform.Map, error) {
	prefix, all := "$JS."+o.Domain+".API.", slices.Clip(a.Mappings)
	imported := func(i accounts.Import) bool { return strings.HasPrefix(cmp.Or(i.To, i.Subject), prefix) }
	if o.Domain == "" || slices.ContainsFunc(a.Imports, imported) {
		return transform.NewMap(all, o.Cluster)
	}
	for from, to := range map[string]string{">": "$JS.API.>", "$KV.>": "$KV.>", "$OBJ.>": "$OBJ.>"} {
		if !slices.ContainsFunc(a.Mappings, func(m transform.Mapping) bool { return m.Source == prefix+from }) {
			all = append(all, transform.Mapping{Source: prefix + from, Destinations: []transform.Destination{{Subject: to, Weight: 100}}})
		}
	}
	return transform.NewMap(all, o.Cluster)
}
