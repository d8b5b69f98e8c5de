package config

import (
	"cmp"
	"fmt"
	"math"
	"net/url"
	"slices"
	"strings"

	"petiole/internal/base/lazyregexp"
	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/mqttspec"
	"petiole/internal/nats/topic"
)

// Bridge connects a persistent session to another MQTT broker.
type Bridge struct {
	Name string   // names the session here
	URL  *url.URL // has a port, the scheme mqtt or mqtts, and nothing else
	TLS  *TLS     // its Config is that of a client; may be nil with mqtts too
	ALPN []string

	User, Password string // the login at the other broker
	ClientID       string // empty: a default
	CommonID       bool   // ClientID is a default that other servers have too, so it needs an ending

	As      string // the user here; empty on a server without users
	Account string // that user's account; never empty
	Cluster string // the only cluster that runs the bridge; empty without gateways

	Out, In       []string         // topic filters
	Shapes        map[string]Shape // by filter of Out; it lacks those that change nothing
	Window        int              // 0: as the other broker announces
	MaxPacketSize int              // of a message to the other broker; 0: unlimited
	Retain        bool             // messages to the other broker keep the flag RETAIN

	at      value
	program Program
}

var bridgeName = lazyregexp.New(`^[A-Za-z0-9_-]{1,64}$`)

// bridges decodes the list of bridges.
func (m *MQTT) bridges(d *decoder, v value, _ string) {
	v.hidden = true // an element may be a URL with a password
	d.list(v, func(item value) {
		b := Bridge{Name: "main", Retain: true, program: d.program}
		b.at = value{file: item.file, line: item.line, key: item.key}
		if d.cleanBlock(item, b.keys()) && b.check(d, m.Bridges) {
			m.Bridges = append(m.Bridges, b)
		}
	})
}

func (b *Bridge) keys() []key {
	const filters = `an MQTT filter such as "+/data/#", or a list of them`
	validProtocol := func(name string) bool { return len(name) <= math.MaxUint8 }
	return []key{
		{names: []string{"name"}, accepts: "up to 64 letters, digits, - and _", set: nonEmpty(&b.Name)},
		{names: []string{"url"}, accepts: `"mqtts://host:port", or "mqtt://host:port" without TLS`, hidden: true, set: b.url},
		{names: []string{"tls"}, accepts: "a block { ca_file, cert_file, key_file, ... }", set: dialTLSKey(&b.TLS)},
		{names: []string{"alpn"}, accepts: "the name of a protocol", set: stringsKey(&b.ALPN, validProtocol)},
		{names: []string{"user", "username"}, accepts: "a user name", set: loginKey(&b.User)},
		{names: []string{"password", "pass"}, accepts: "a password", hidden: true, set: loginKey(&b.Password)},
		{names: []string{"client_id"}, accepts: "a client ID", set: nonEmpty(&b.ClientID)},
		{names: []string{"as"}, accepts: "the name of a user of this server", set: loginKey(&b.As)},
		{names: []string{"cluster"}, accepts: "the name of a cluster", set: nonEmpty(&b.Cluster)},
		{names: []string{"out"}, accepts: filters + "; each may be a block { topic, to, fields }", set: b.out},
		{names: []string{"in"}, accepts: filters, set: stringsKey(&b.In, validFilter)},
		{names: []string{"window"}, accepts: "1 to 1024 messages", set: intKey(&b.Window, 1, 1024)},
		{names: []string{"max_packet_size"}, accepts: "bytes, 1KB to 256MB", set: intKey(&b.MaxPacketSize, 1000, mqttspec.MaxSize)},
		{names: []string{"retain"}, accepts: "true or false", set: boolKey(&b.Retain)},
	}
}

func (b *Bridge) url(d *decoder, v value, accepts string) {
	text, _ := v.raw.(string)
	if strings.Contains(text, "@") {
		d.fail(v, "has a login", "", "move it to the keys `user` and `password`")
		return
	}
	u, err := url.Parse(text)
	if err != nil {
		d.wrong(v, accepts)
		return
	}
	port := map[string]string{"mqtt": "1883", "mqtts": "8883"}[u.Scheme]
	hasMore := strings.Trim(u.Path, "/")+u.RawQuery+u.Fragment != ""
	if port == "" || hasMore || !completePort(u, port) {
		d.wrong(v, accepts)
		return
	}
	b.URL = &url.URL{Scheme: u.Scheme, Host: strings.ToLower(u.Host)}
}

// check reports whether the keys fit each other, and the earlier bridges.
func (b *Bridge) check(d *decoder, earlier []Bridge) bool {
	refuse := func(what, remedy string) bool {
		d.fail(b.at, what, "", remedy)
		return false
	}
	sendable := len(b.Password) <= mqttspec.MaxString && mqttspec.ValidString([]byte(b.User+b.ClientID))
	all := slices.Concat(b.Out, b.In)
	asSubject := slices.IndexFunc(all, hasSubjectWildcard)
	switch {
	case b.URL == nil:
		return refuse("url is missing", `name the other broker, as in url: "mqtts://broker.example.com"`)
	case !bridgeName().MatchString(b.Name):
		return refuse(show(b.Name)+" cannot be the name of a bridge", "use up to 64 letters, digits, - and _")
	case len(b.In)+len(b.Out) == 0:
		return refuse("the bridge carries nothing", "add `out` or `in`")
	case b.URL.Scheme == "mqtt" && (b.TLS != nil || b.ALPN != nil):
		return refuse("tls and alpn need a URL that begins with mqtts://", "change the URL")
	case b.User == "" && b.Password != "":
		return refuse("password without user", "add user")
	case asSubject >= 0:
		return refuse("the filter "+show(all[asSubject])+" has the wildcards of a subject", `write it with /, + and #, as in "orders/+/cmd/#"`)
	case strings.Contains(strings.Join(append(all, b.User, b.ClientID), " "), "{name}"):
		return refuse("only the fleet file fills in {name}", "write the name, use + in a filter, or remove `client_id`")
	case overlapEachOther(b.In):
		return refuse("two filters of `in` overlap, so the other broker may send a message twice", "keep one of them, or narrow both")
	case b.ambiguousOut() != "":
		return refuse("the filter "+show(b.ambiguousOut())+" has `to` or `fields`, and overlaps another of `out`", "narrow them, so that each topic has one")
	case subject.AnyOverlap(FilterSubjects(b.In...), FilterSubjects(b.renamedOut()...)):
		return refuse("`in` overlaps the topics that `to` gives, so messages could circle", "give each direction its own topics")
	case !sendable:
		return refuse("user, password or client_id is not valid in MQTT", "use less than 64 KB of UTF-8")
	case slices.ContainsFunc(earlier, func(o Bridge) bool { return o.Name == b.Name }):
		return refuse("two bridges have the name "+show(b.Name), "give the new one another `name`")
	case slices.ContainsFunc(earlier, func(o Bridge) bool { return o.SharesSession(b) && o.Cluster == b.Cluster }):
		return refuse("two bridges have the same broker and client ID, and would disconnect each other", "give the new one another `client_id`")
	}
	return true
}

// hasSubjectWildcard reports whether a filter is written like a subject. It would match only those very characters.
func hasSubjectWildcard(filter string) bool {
	tokens := strings.FieldsFunc(filter, func(r rune) bool { return r == '/' || r == '.' })
	return slices.Contains(tokens, "*") || slices.Contains(tokens, ">")
}

func overlapEachOther(filters []string) bool {
	for i, f := range filters {
		if subject.AnyOverlap(FilterSubjects(f), FilterSubjects(filters[:i]...)) {
			return true
		}
	}
	return false
}

// SharesSession reports whether two bridges have the same session at the other broker.
func (b *Bridge) SharesSession(o *Bridge) bool {
	return b.URL.Host == o.URL.Host && b.ClientID == o.ClientID
}

// checkBridges validates the bridges against the other settings.
func (d *decoder) checkBridges(c *Config) {
	for i := range c.MQTT.Bridges {
		b := &c.MQTT.Bridges[i]
		d.findBridgeAccount(c, b)
		d.checkBridgeLoops(c, b)
		if c.Gateway != nil && b.Cluster == "" {
			d.fail(b.at, "each cluster with this bridge would carry the same messages", "", "name the one that runs it, as in `cluster: "+c.ClusterName()+"`")
		} else if c.Gateway == nil && b.Cluster != "" {
			d.fail(b.at, "`cluster` chooses among clusters that gateways join, and there is no `gateway`", "", "remove `cluster`")
		}
	}
}

func (d *decoder) findBridgeAccount(c *Config, b *Bridge) {
	listed := c.user(b.As)
	hasUsers := len(c.Auth.Users) > 0 && !c.Auth.Guests || c.Link.Clients
	switch {
	case c.Operator != nil:
		d.fail(b.at, "cannot be combined with an operator, because `as` needs a user of this file", "", "remove the bridge")
	case b.As == "" && hasUsers:
		d.fail(b.at, "`as` is missing", "", "name the user whose permissions limit the other broker")
	case listed != nil:
		b.Account = listed.Account
	case c.MQTT.Logins.Passwords[b.As] != "":
		b.Account = c.MQTT.Logins.Account
	case c.Link.Clients: // the plan may bring the user
		b.Account = c.Link.Account
	case b.As != "":
		d.fail(b.at, "there is no user "+show(b.As), "a name from authorization.users or of an account", "on a server without users, leave `as` out")
	}
	b.Account = cmp.Or(b.Account, accounts.Global)
}

// checkBridgeLoops refuses what b brings in, if any bridge would carry it out. Two URLs may lead to one broker, and
// two accounts may share subjects, so it ignores both.
func (d *decoder) checkBridgeLoops(c *Config, b *Bridge) {
	mappings := c.Mappings
	if i := slices.IndexFunc(c.Accounts, func(a Account) bool { return a.Name == b.Account }); i >= 0 {
		mappings = c.Accounts[i].Mappings
	}
	maps, _ := transform.NewMap(mappings, c.ClusterName()) // their key reports the error
	for _, in := range b.In {
		written := FilterSubjects(in)
		var mapped []string
		for _, s := range written {
			mapped = append(mapped, maps.Images(s)...)
		}
		for _, other := range c.MQTT.Bridges {
			for _, out := range other.Out {
				const circles = "`in` %q %s `out` %q of the bridge %s, so messages could circle"
				harmless := other.Name == b.Name && namesAnEdge(in, out)
				if !harmless && subject.AnyOverlap(written, FilterSubjects(out)) {
					d.fail(b.at, fmt.Sprintf(circles, in, "overlaps", out, other.Name), "", "give each direction its own topics")
				} else if subject.AnyOverlap(mapped, FilterSubjects(out)) {
					d.fail(b.at, fmt.Sprintf(circles, in, "is mapped to", out, other.Name), "", "change the mapping or a filter")
				}
			}
		}
	}
}

// namesAnEdge reports whether the filters are like orders/+/cmd/# and +/pos/#, which overlap only for edges that are
// called "orders" or "pos". Likewise +/cmd/# overlaps +/+/pos/# for a site's edge "cmd". The bridge sends no such message out.
func namesAnEdge(in, out string) bool {
	a, b := strings.Split(in, "/"), strings.Split(out, "/")
	literal := func(level string) bool { return level != "+" && level != "#" }
	wordThenEdge := len(a) > 2 && literal(a[0]) && a[1] == "+"
	edgeThenWord := len(b) > 2 && b[0] == "+" && literal(b[1])
	edgeThenCommand := len(a) > 2 && a[0] == "+" && literal(a[1])
	belowSite := len(b) > 3 && b[0] == "+" && b[1] == "+" && literal(b[2])
	return wordThenEdge && edgeThenWord || edgeThenCommand && belowSite
}

// FilterSubjects returns the subjects of topic filters. An invalid one has none.
func FilterSubjects(filters ...string) (subjects []string) {
	for _, text := range filters {
		if f, err := topic.ParseFilter(text); err == nil {
			subjects = append(subjects, f.Subjects()...)
		}
	}
	return subjects
}

// Bridges returns the bridges that the node's cluster runs, each with its client ID.
func (c *Config) Bridges() (list []Bridge) {
	if c.MQTT == nil {
		return nil
	}
	var joinedAs string // many edges have the same file
	if c.Uplink != nil {
		joinedAs = c.Uplink.Name
	}
	for _, b := range c.MQTT.Bridges {
		if b.Cluster == "" || b.Cluster == c.ClusterName() {
			b.CommonID = b.ClientID == "" && joinedAs == ""
			b.ClientID = cmp.Or(b.ClientID, "petiole-"+cmp.Or(joinedAs, b.program.String()))
			list = append(list, b)
		}
	}
	return list
}

// BridgesOf returns those of [Config.Bridges] that work in an account. An empty name stands for the global account.
func (c *Config) BridgesOf(account string) []Bridge {
	account = cmp.Or(account, accounts.Global)
	return slices.DeleteFunc(c.Bridges(), func(b Bridge) bool { return b.Account != account })
}

// Comparable returns b without its place in the file and its loaded certificates, for which TLS.Digest stands.
func (b Bridge) Comparable() Bridge {
	b.at = value{}
	if b.TLS != nil {
		b.TLS = new(*b.TLS)
		b.TLS.Config = nil
	}
	return b
}
