package config

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
)

const (
	acceptsLive     = "{ up: SUBJECT }, { down: SUBJECT } or { broadcast: SUBJECT }"
	acceptsImport   = "{ stream: NAME, filter: SUBJECT } or { bucket: NAME, filter: KEYS }"
	acceptsPriority = "high, normal or low"
	acceptsRead     = `a stream, or "STREAM:FILTER", or a list of them`
)

// linkKeys returns the top-level configuration keys, other than exports, that say what crosses the
// link between an edge and its hub.
func linkKeys(c *Config) []key {
	return []key{
		{names: []string{"live"}, accepts: "a list of " + acceptsLive, set: c.live, only: new(Edge)},
		{names: []string{"imports"}, accepts: "a list of " + acceptsImport, set: c.imports, only: new(Edge)},
		{names: []string{"link"}, accepts: "a block { account, deny, plan, manage, hub_api, rate, monthly, linger, carrier, proxy, logs, upgrades }", set: c.link},
	}
}

// live decodes the edge's live key: the subjects whose messages cross the link without being
// stored.
func (c *Config) live(d *decoder, v value, _ string) {
	const acceptsSubject = `a subject such as "alarm.>"`
	d.list(v, func(item value) {
		var l plan.Live
		var subjects []string
		if !d.cleanBlock(item, []key{
			{names: []string{"up"}, accepts: acceptsSubject, set: liveSubjectsKey(&l.Up, &subjects)},
			{names: []string{"down"}, accepts: acceptsSubject, set: liveSubjectsKey(&l.Down, &subjects)},
			{names: []string{"broadcast"}, accepts: acceptsSubject, set: liveSubjectsKey(&l.Broadcast, &subjects)},
			{names: []string{"prefix"}, accepts: `the beginning of a subject, such as "store-42"`, set: prefixKey(&l.Prefix)},
			{names: []string{"priority"}, accepts: acceptsPriority, set: priorityKey(&l.Priority)},
			{names: []string{"no_retain"}, accepts: "true or false", set: boolKey(&l.NoRetain)},
		}) {
			return
		}
		if len(subjects) == 0 {
			subjects = []string{""} // Validate names the mistake
		}
		for _, s := range subjects {
			addEntry(d, item, &c.Link.Live, withSubject(l, s))
		}
	})
}

// withSubject returns l with another subject.
func withSubject(l plan.Live, s string) plan.Live {
	for _, field := range []*string{&l.Up, &l.Down, &l.Broadcast} {
		if *field != "" {
			*field = s
		}
	}
	return l
}

// imports decodes the edge's imports.
func (c *Config) imports(d *decoder, v value, _ string) {
	d.list(v, func(item value) {
		var i plan.Import
		var bucket string
		if text, ok := d.text(item); ok { // the short form, such as imports: [KV_CONFIG]
			i = plan.ParseImport(text)
		} else if !d.cleanBlock(item, []key{
			{names: []string{"stream"}, accepts: acceptsStream, set: nonEmpty(&i.Stream)},
			{names: []string{"bucket"}, accepts: "the name of a key-value bucket", set: nonEmpty(&bucket)},
			{names: []string{"filter"}, accepts: `a subject, or for a bucket a pattern of keys, such as "store-42.>"`, set: nonEmpty(&i.Filter)},
			{names: []string{"priority"}, accepts: acceptsPriority, set: priorityKey(&i.Priority)},
			scheduleKey(&i.Schedule),
			{names: []string{"max_bytes"}, accepts: `a size such as "100MB" or "1GiB"`, set: parsedKey(&i.MaxBytes, plan.ParseSize)},
			{names: []string{"protect"}, accepts: "true or false", set: switchKey(&i.Protect)},
			{names: []string{"deliver"}, accepts: "true or false", set: boolKey(&i.Deliver)},
			{names: []string{"prefix"}, accepts: `the beginning of a subject, such as "store-42"`, set: prefixKey(&i.Prefix)},
			{names: []string{"as"}, accepts: "the name of the stream or bucket at the edge", set: nonEmpty(&i.As)},
		}) {
			return
		}
		if (i.Stream == "") == (bucket == "") {
			d.fail(item, "needs either stream or bucket", acceptsImport, "")
			return
		}
		if bucket != "" {
			i.Stream = plan.BucketPrefix + bucket
		}
		i.SetName(i.As)
		d.warnTypo(item, cmp.Or(input.CheckStreams(i.Stream), FilterTypo(i)), "")
		addEntry(d, item, &c.Link.Imports, i)
	})
}

func switchKey(to *plan.Switch) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		var on bool
		boolKey(&on)(d, v, accepts)
		*to = plan.SwitchOf(on)
	}
}

// cleanBlock is like decoder.block, but also reports false if one of the block's keys has a
// problem.
func (d *decoder) cleanBlock(v value, keys []key) bool {
	before := len(d.problems)
	return d.block(v, keys) && len(d.problems) == before
}

// addEntry appends e, an entry of `live` or `imports`, to list if e is valid and does not conflict
// with the earlier entries.
func addEntry[E plan.Entry[E]](d *decoder, item value, list *[]E, e E) {
	if err := d.expanded(e).Validate(); err != nil {
		d.failIf(item, err)
		return
	}
	if i := slices.IndexFunc(*list, e.Conflicts); i >= 0 {
		d.fail(item, fmt.Sprintf("%s overlaps %s", show(e.String()), show((*list)[i].String()))+plan.ConflictCause(e, (*list)[i]), "", "keep one of them")
		return
	}
	*list = append(*list, e)
	if len(*list) == plan.MaxEntries+1 {
		d.fail(item, fmt.Sprintf("there are more than %d entries", plan.MaxEntries), "", "use fewer")
	}
}

// link decodes the link block of an edge or a site.
func (c *Config) link(d *decoder, v value, _ string) {
	l := &c.Link
	d.block(v, []key{
		{names: []string{"account"}, accepts: "the name of one of `accounts`", set: accountKey(&l.Account)},
		{names: []string{"deny"}, accepts: acceptsSubjects, set: denyKey(&l.Deny)},
		{names: []string{"plan"}, accepts: "accept or ask", set: enumKey((*string)(&l.Plan), string(plan.Accept), string(plan.Ask))},
		{names: []string{"manage"}, accepts: "true or false", set: optionalBoolKey(&l.Manage)},
		{names: []string{"hub_api"}, accepts: "true or false", set: optionalBoolKey(&l.HubAPI)},
		transportKey(&l.Transport),
		proxyKey(&l.Proxy),
		keepAliveKey(&l.KeepAlive),
		{names: []string{"clients"}, accepts: "true or false", set: boolKey(&l.Clients)},
		logsKey(&l.Logs),
		upgradesKey(&l.Upgrades),
		rateKey(&l.Budget.Rate),
		monthlyKey(&l.Budget.Monthly),
		lingerKey(func(linger plan.Duration) { l.Linger, l.OwnLinger = linger.Value(), true }),
	})
}

func optionalBoolKey(to **bool) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		*to = new(bool)
		boolKey(*to)(d, v, accepts)
	}
}

func priorityKey(to *plan.Priority) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		text, _ := v.raw.(string)
		var err error
		if *to, err = plan.ParsePriority(text); err != nil || text == "" {
			d.wrong(v, accepts)
		}
	}
}

// rightsKeys returns the configuration keys that grant an edge's login further rights, beyond
// writing to its streams.
func rightsKeys(r *plan.Rights) []key {
	permission := func(name string, to *plan.Permission, valid func(string) bool, aliases ...string) key {
		return key{names: append([]string{name}, aliases...), accepts: "a subject, a list, or a block { allow, deny }", set: func(d *decoder, v value, accepts string) {
			var s Subjects
			subjectsKey(&s, valid)(d, v, accepts)
			to.Allow, to.Deny = s.Allow, s.Deny
			if name == "publish" {
				for _, typed := range s.Allow {
					d.warnTypo(v, input.CheckHubRight(typed), "")
				}
			}
			if len(s.Allow) == 0 && len(s.Deny) > 0 {
				d.warn(v, "permits nothing, because an edge has no rights by default", "add `allow`")
			}
		}}
	}
	return []key{
		{names: []string{"permissions"}, accepts: "a block { publish, subscribe }", set: func(d *decoder, v value, _ string) {
			d.block(v, []key{permission("publish", &r.Publish, validSubject, "pub"), permission("subscribe", &r.Subscribe, validPermission, "sub")})
		}},
		{names: []string{"read"}, accepts: acceptsRead, set: func(d *decoder, v value, accepts string) {
			d.list(v, func(item value) {
				text, ok := d.text(item)
				if !ok || strings.HasSuffix(text, ":") { // refuse a stream name with a colon but no subject filter, because an empty filter would permit the whole stream
					d.wrong(item, accepts)
					return
				}
				i := plan.ParseImport(text)
				i.SetName(i.As)
				d.warnTypo(item, cmp.Or(input.CheckStreams(i.Stream), FilterTypo(i)), "")
				r.Read = append(r.Read, i)
			})
		}},
	}
}

// UsesLink reports whether the edge's own configuration uses the link to the hub for anything other
// than exports.
func (c *Config) UsesLink() bool {
	l := &c.Link
	return len(l.Live) > 0 || len(l.Imports) > 0 || l.UsesDomains() || l.Clients
}

// checkEntries validates live, imports and jwt_rights against the other settings.
func (d *decoder) checkEntries(c *Config, at func(string) value) {
	d.checkTransports(c, at)
	d.checkClients(c, at)
	if c.UsesLink() && !c.JetStream.Enabled {
		d.fail(at("jetstream"), "the link to a hub needs JetStream, which is off", "", "turn `jetstream` on")
	}
	for _, i := range c.Link.Imports {
		if slices.ContainsFunc(c.Exports, func(e Export) bool { return e.Account == c.Link.Account && e.Stream == i.Name() }) {
			d.fail(at("imports"), fmt.Sprintf("stream %q is both imported and exported", i.Name()), "", "keep one of them: an import cannot be exported")
		}
	}
	if c.Uplink != nil { // a joined hub is added later, so this is a `hub` block
		const noPlans = "it applies to the hub's plans, and an edge with a `hub` block gets none"
		if len(c.Link.Deny) > 0 {
			d.warn(at("link.deny"), "stops no message: "+noPlans, "keep these subjects out of `exports` and `live`")
		}
		if c.Link.Plan == plan.Ask {
			d.warn(at("link.plan"), "has no effect: "+noPlans, "remove it")
		}
	}
	if d.program == Hub && len(c.Link.Upgrades) > 0 {
		d.fail(at("link.upgrades"), "head office cannot upgrade a site", "", "remove it, and upgrade this hub's package")
	}
	if c.Cluster != nil && len(c.Link.Deny) > 0 {
		d.fail(at("link.deny"), plan.ClusterDeniesNothing, "", "remove it, and approve each plan with `link { plan: ask }`")
	}
	if c.Cluster != nil && c.Link.UsesDomains() {
		d.fail(at("link"), "a cluster's link does not carry manage or hub_api", "", "remove them")
	}
	if c.Edges != nil && c.Edges.JWTRights && c.Operator == nil {
		d.warn(at("edges.jwt_rights"), "has no effect without an operator", "remove it, and use `permissions` and `read` in edges.users")
	}
}
