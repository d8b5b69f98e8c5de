package sites

import (
	"testing"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/api"
)

func TestSiteServesARenamedImport(t *testing.T) {
	runPrices(t, func(c *chain) {
		for _, region := range []string{"NORTH", "SOUTH"} {
			kv, err := c.js(c.office).CreateKeyValue(&nats.KeyValueConfig{Bucket: region})
			c.Must("add the bucket", err)
			c.Must("set the price", errorOf(kv.PutString("tea", region)))
		}
		c.newStream(c.office, "JOBS_NORTH", "job.>")
		c.link(importing(plan.Import{Stream: "KV_NORTH", As: "KV_PRICES", Protect: plan.On}, plan.Import{Stream: "JOBS_NORTH", As: "JOBS"}),
			importing(plan.Import{Stream: "KV_PRICES", Filter: "tea", Protect: plan.Off}))
		c.wantPrice("tea", "NORTH")
		c.wantHealthy()

		// No right lets a write reach head office's own bucket PRICES.
		rights := registry.Rights{Extra: plan.Rights{Publish: plan.Permission{Allow: []string{"job.>", "$KV.>", "$JS.API.>"}}}}
		for _, hubAPI := range []bool{false, true} {
			c.Must("grant", c.office.Set("plant", registry.Edit{Entries: rights, HubAPI: &hubAPI}))
			quiesce()
			c.wantError(errorOf(c.prices(c.plant).PutString("tea", "0")), api.RenamedWrite("KV_NORTH"))
			c.wantError(errorOf(c.js(c.plant).Publish("$KV.PRICES.tea", nil)), api.RenamedWrite("KV_NORTH"))
			c.wantError(c.js(c.plant).PurgeStream("KV_PRICES"), api.RenamedWrite("KV_NORTH"))
			c.wantError(errorOf(c.js(c.plant).Publish("job.a", nil)), api.RenamedWrite("JOBS_NORTH"))
		}
		c.wantWhy(c.plant, "$KV.PRICES.tea", api.RenamedWrite("KV_NORTH"))

		change := func(stream string, name *string) {
			c.Must("import "+stream, c.office.Set("plant", registry.Edit{Entries: registry.Rights{Plan: importing(plan.Import{Stream: stream})}, As: name}))
		}
		change("KV_SOUTH", new("PRICES"))
		c.wantPrice("tea", "SOUTH")
		change("KV_PRICES", nil)
		c.wantPrice("tea", "2.00")
		c.wantStored(c.office, "KV_PRICES", 2)
		c.Must("write without `as`", errorOf(c.prices(c.plant).PutString("tea", "2.20")))
		c.wantPrice("tea", "2.20")
	})
}
