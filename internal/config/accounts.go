package config

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nkeys"

	"petiole/internal/base/subject"
	"petiole/internal/base/subject/transform"
	"petiole/internal/config/input"
	"petiole/internal/nats/access/accounts"
)

// Account is one entry of the accounts block. Its clients see each other's messages, and those of
// other accounts only through imports. Its users are listed in [Authorization.Users].
type Account struct {
	accounts.Account
	Mappings []transform.Mapping
	// Permissions apply to users that have none of their own. Nil permits everything.
	Permissions *Permissions // default_permissions

	// For the following limits, 0 means that only the server's limit applies, and -1 permits
	// nothing.
	MaxConn    int // limits.max_connections: for the whole account
	MaxLeafs   int // limits.max_leafnodes: the nats-servers that join the account
	MaxSubs    int // limits.max_subscriptions: for each client
	MaxPayload int // limits.max_payload

	// msg_trace: TraceDest is the subject that receives the traces of messages with a sampled
	// traceparent header. TraceSampling is the percentage of such messages that are traced.
	TraceDest     string
	TraceSampling int // 0 means that all are traced

	JetStream *AccountJetStream // jetstream; nil: the account has no JetStream
}

// AccountJetStream holds an account's JetStream limits. A limit of 0 leaves only the server's limit
// in force.
type AccountJetStream struct {
	MaxMemory, MaxStore             int64 // in bytes; -1 permits no storage of that kind
	MaxStreams                      int
	MaxConsumers                    int // for each stream
	MaxAckPending                   int // for each consumer
	MaxMemoryStream, MaxStoreStream int64
	NeedMaxBytes                    bool // every stream has to have max_bytes
}

// accounts decodes the value of the key accounts: a block with one entry per account, or a list of
// names.
func (c *Config) accounts(d *decoder, v value, accepts string) {
	there := make(map[string]bool)
	add := func(v value, name string) *Account {
		switch {
		case name == accounts.Global:
			d.fail(v, "$G is the account of users who belong to no other", "", "rename it, or move its users to authorization.users")
		case name == "" || strings.ContainsAny(name, " \t\r\n"):
			d.wrong(v, "a name without blanks")
		case there[name]:
			d.fail(v, fmt.Sprintf("account %q appears twice", name), "", "keep one of them")
		default:
			there[name] = true
			c.Accounts = append(c.Accounts, Account{Name: name})
			return &c.Accounts[len(c.Accounts)-1]
		}
		return nil
	}
	blocks, ok := v.raw.(map[string]any)
	if !ok {
		d.list(v, func(item value) {
			if name, ok := d.text(item); ok {
				add(item, name)
				return
			}
			d.wrong(item, accepts)
		})
		return
	}
	names := make([]string, 0, len(blocks))
	for name := range blocks {
		names = append(names, name)
	}
	slices.Sort(names)
	imports := make(map[[2]int]value) // position of each import in the file, by account and import index
	logins := make(map[[2]string]bool)
	for _, u := range c.Auth.Users {
		logins[[2]string{u.Name, u.Nkey}] = true
	}
	for _, name := range names {
		if t, ok := blocks[name].(token); ok && t.IsUsedVariable() {
			continue
		}
		block := child(v, name, blocks[name])
		block.path = v.path
		if a := add(block, name); a != nil {
			d.block(block, c.accountKeys(a, logins, func(i int, v value) { imports[[2]int{len(c.Accounts) - 1, i}] = v }))
		}
	}
	if len(d.problems) > 0 {
		return // the checks below would only report consequences of the earlier mistakes
	}
	list := make([]accounts.Account, len(c.Accounts))
	for i, a := range c.Accounts {
		list[i] = a.Account
	}
	for _, a := range list {
		for _, e := range a.Exports {
			for _, name := range e.Accounts {
				if _, ok := blocks[name]; !ok {
					d.fail(v, fmt.Sprintf("%s exports %q to %q, and there is no such account", a.Name, e.Subject, name), "", "name one of `accounts`")
				}
			}
		}
	}
	for _, wrong := range accounts.Check(list) {
		d.fail(imports[[2]int{wrong.Account, wrong.Import}], wrong.What, "", wrong.Remedy)
	}
}

// accountKeys returns the configuration keys of one account's block. While the block is decoded,
// their functions record the account's users in logins, by name and nkey, and call imported with
// the file position of each import.
func (c *Config) accountKeys(a *Account, logins map[[2]string]bool, imported func(int, value)) []key {
	const exportAccepts = "a list of { stream: SUBJECT, accounts: [...] } or { service: SUBJECT, accounts: [...] }"
	const importAccepts = "a list of { stream: { account, subject }, to } or { service: { account, subject }, to }"
	var defaults *Permissions
	first := len(c.Auth.Users)
	byDefault := func() {
		for i := range c.Auth.Users[first:] {
			if u := &c.Auth.Users[first+i]; u.Permissions == nil {
				u.Permissions = defaults
			}
		}
	}
	return []key{
		{names: []string{"users"}, accepts: "a list of { user, password, permissions }", set: func(d *decoder, v value, _ string) {
			for _, u := range d.users(v) {
				login := [2]string{u.Name, u.Nkey}
				if logins[login] {
					d.fail(v, fmt.Sprintf("user %s appears twice", show(u.Name+u.Nkey)), "", "keep one of them: a login belongs to one account")
				}
				logins[login], u.Account = true, a.Name
				c.Auth.Users = append(c.Auth.Users, u)
			}
			byDefault()
		}},
		{names: []string{"default_permissions"}, accepts: "a block { publish, subscribe }", set: func(d *decoder, v value, accepts string) {
			permissionsKey(&defaults)(d, v, accepts)
			a.Permissions = defaults
			byDefault()
		}},
		{names: []string{"mappings", "maps"}, accepts: mappingsAccepted, set: mappingsKey(&a.Mappings)},
		{names: []string{"exports"}, accepts: exportAccepts, set: func(d *decoder, v value, _ string) {
			d.list(v, func(item value) {
				if e, ok := d.accountExport(item); ok {
					a.Exports = append(a.Exports, e)
				}
			})
		}},
		{names: []string{"imports"}, accepts: importAccepts, set: func(d *decoder, v value, _ string) {
			d.list(v, func(item value) {
				if im, ok := d.accountImport(item); ok {
					imported(len(a.Imports), item)
					a.Imports = append(a.Imports, im)
				}
			})
		}},
		{names: []string{"limits"}, accepts: "a block { max_connections, max_subscriptions, max_payload }", set: func(d *decoder, v value, _ string) {
			d.block(v, []key{
				{names: []string{"max_connections", "max_conn"}, accepts: "a number of clients, or -1 for no limit", set: quotaKey(&a.MaxConn, math.MaxInt32, "admits no client")},
				{names: []string{"max_subscriptions", "max_subs"}, accepts: "a number for each client, or -1 for no limit", set: quotaKey(&a.MaxSubs, math.MaxInt32, "permits no subscription")},
				{names: []string{"max_payload", "max_pay"}, accepts: "bytes, or -1 for no limit", set: quotaKey(&a.MaxPayload, math.MaxInt32, "permits only empty messages")},
				{names: []string{"max_leafnodes", "max_leafs"}, accepts: "a number of leaf nodes, or -1 for no limit", set: quotaKey(&a.MaxLeafs, math.MaxInt32, "admits no leaf node")},
			})
		}},
		{names: []string{"jetstream"}, accepts: "true, false, or a block { max_store, max_memory, max_streams, max_consumers, ... }", set: a.jetstream},
		{names: []string{"nkey"}, accepts: "a public account nkey (A...)", hidden: true, set: func(d *decoder, v value, accepts string) {
			if s, ok := v.raw.(string); !ok || !nkeys.IsValidPublicAccountKey(s) {
				d.wrong(v, accepts)
			}
		}},
		{names: []string{"msg_trace", "trace_dest"}, accepts: "a subject, or a block { dest: SUBJECT, sampling: PERCENT }", set: func(d *decoder, v value, accepts string) {
			d.sampled(v, accepts, "dest", &a.TraceDest, &a.TraceSampling, false)
		}},
	}
}

// sampled decodes a destination subject with a sampling percentage. The value is either just the
// subject, or a block. The parameter to is the name of the block's key that holds the subject. If
// headers is true, the sampling may be "headers", which samples only messages whose headers request
// it.
func (d *decoder) sampled(v value, accepts, to string, subj *string, percent *int, headers bool) {
	literal := func(d *decoder, v value, accepts string) {
		s, ok := d.text(v)
		if !ok || !subject.ValidLiteral(s) {
			d.wrong(v, accepts)
			return
		}
		*subj = s
	}
	*percent = 100
	if _, isBlock := v.raw.(map[string]any); !isBlock {
		literal(d, v, accepts)
		return
	}
	rate := "a number from 1 to 100, or a percentage"
	if headers {
		rate += ", or headers"
	}
	if d.block(v, []key{
		{names: []string{to}, accepts: "a subject without wildcards", set: literal},
		{names: []string{"sampling"}, accepts: rate, set: func(d *decoder, v value, accepts string) {
			word, _ := v.raw.(string)
			if headers && strings.EqualFold(strings.TrimSpace(word), "headers") {
				*percent = 0
				return
			}
			n, err := strconv.Atoi(strings.TrimSuffix(fmt.Sprint(v.raw), "%"))
			if err != nil || n < 1 || n > 100 {
				d.wrong(v, accepts)
				return
			}
			*percent = n
		}},
	}) && *subj == "" {
		d.fail(v, "the destination subject is missing", "{ "+to+": SUBJECT }", "")
	}
}

// jetstream decodes an account's jetstream key, which is a word such as "enabled" or a block of
// limits.
func (a *Account) jetstream(d *decoder, v value, accepts string) {
	js := &AccountJetStream{}
	word, _ := v.raw.(string)
	on, isBool := v.raw.(bool)
	switch _, isBlock := v.raw.(map[string]any); {
	case isBlock:
		const size = "bytes, such as 10GB, or -1 for no limit"
		d.block(v, append([]key{
			{names: []string{"max_memory", "max_mem", "mem", "memory"}, accepts: size, set: quotaKey(&js.MaxMemory, math.MaxInt64, "permits no new streams or messages in memory")},
			{names: []string{"max_store", "max_file", "max_disk", "store", "disk"}, accepts: size, set: quotaKey(&js.MaxStore, math.MaxInt64, "permits no new streams or messages on disk (stored ones stay)")},
			{names: []string{"max_streams", "streams"}, accepts: "a number, or -1 for no limit", set: limitKey(&js.MaxStreams)},
			{names: []string{"max_consumers", "consumers"}, accepts: "a number for each stream, or -1 for no limit", set: limitKey(&js.MaxConsumers)},
			{names: []string{"max_ack_pending"}, accepts: "a number for each consumer, or -1 for no limit", set: limitKey(&js.MaxAckPending)},
			{names: []string{"memory_max_stream_bytes", "mem_max_stream_bytes"}, accepts: size, set: bytesKey(&js.MaxMemoryStream)},
			{names: []string{"store_max_stream_bytes", "disk_max_stream_bytes"}, accepts: size, set: bytesKey(&js.MaxStoreStream)},
			{names: []string{"max_bytes_required", "max_stream_bytes", "max_bytes"}, accepts: "true or false", set: boolKey(&js.NeedMaxBytes)},
		}, ignored(map[string]string{
			"cluster_traffic": "there are no replicas",
		})...))
	case strings.EqualFold(word, "enabled") || strings.EqualFold(word, "enable") || isBool && on:
	case strings.EqualFold(word, "disabled") || strings.EqualFold(word, "disable") || isBool:
		return
	default:
		d.wrong(v, accepts)
		return
	}
	a.JetStream = js
}

// quotaKey returns a function that stores a limit. In the file, -1 means no limit and 0 permits
// nothing. The broker and JetStream use these two values the other way round, so the function swaps
// them. A 0 in the file causes a warning, which quotes the parameter effect as the consequence.
func quotaKey[T int | int64](to *T, most int64, effect string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		n := T(-1)
		intKey(&n, -1, most)(d, v, accepts)
		*to = max(n, 0)
		if n == 0 {
			*to = -1
			d.warn(v, "0 "+effect, "write -1 for no limit")
		}
	}
}

// serverQuotaKey returns a function that stores the server's max_mem or max_file. It warns about a
// 0, which sets no limit.
func serverQuotaKey(to *int64) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		intKey(to, -1, math.MaxInt64)(d, v, accepts)
		if *to == 0 {
			d.warn(v, "0 is no limit here, while nats-server would store nothing", "write -1 for no limit, or 1 to store nothing")
		}
	}
}

// bytesKey returns a function that decodes and stores a size in bytes. -1 means no limit and is
// stored as 0.
func bytesKey(to *int64) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		intKey(to, -1, math.MaxInt64)(d, v, accepts)
		*to = max(*to, 0)
	}
}

// limitKey returns a function that decodes and stores a count. -1 means no limit and is stored as
// 0.
func limitKey(to *int) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		intKey(to, -1, math.MaxInt32)(d, v, accepts)
		*to = max(*to, 0)
	}
}

// accountExport decodes one entry of an account's exports.
func (d *decoder) accountExport(v value) (e accounts.Export, ok bool) {
	var stream, service string
	const subjectAccepts = `a subject such as "orders.>"`
	ofService := func(set func(*decoder, value, string)) func(*decoder, value, string) {
		return func(d *decoder, v value, accepts string) {
			e.Service = true
			if stream != "" {
				d.fail(v, "is for services", "", "remove it, or export a service")
				return
			}
			set(d, v, accepts)
		}
	}
	before := len(d.problems)
	d.block(v, []key{
		{names: []string{"stream"}, accepts: subjectAccepts, set: subjectKey(&stream)},
		{names: []string{"service"}, accepts: subjectAccepts, set: subjectKey(&service)},
		{names: []string{"accounts"}, accepts: "a list of accounts", set: restricting(stringsKey(&e.Accounts, nil), "lets every account import")},
		{names: []string{"account_token_position"}, accepts: "the number of a token * of the subject, from 1", set: intKey(&e.Position, 1, math.MaxInt32)},
		{names: []string{"response_type", "response"}, accepts: "single, stream or chunked", set: ofService(func(d *decoder, v value, accepts string) {
			word, _ := v.raw.(string)
			switch strings.ToLower(word) {
			case "single", "singleton":
				e.Answers = accounts.Single
			case "stream":
				e.Answers = accounts.Stream
			case "chunk", "chunked":
				e.Answers = accounts.Chunked
			default:
				d.wrong(v, accepts)
			}
		})},
		{names: []string{"response_threshold", "threshold", "response_max_time", "response_time"}, accepts: `a duration such as "5s"`, set: ofService(durationKey(&e.Threshold, time.Millisecond))},
		{names: []string{"latency"}, accepts: "a subject, or a block { subject, sampling: PERCENT }", set: ofService(func(d *decoder, v value, accepts string) {
			d.sampled(v, accepts, "subject", &e.Latency.Subject, &e.Latency.Sampling, true)
		})},
		{names: []string{"allow_trace"}, accepts: "true or false", set: ofService(boolKey(&e.AllowTrace))},
	})
	if len(d.problems) > before {
		return e, false
	}
	switch {
	case (stream == "") == (service == ""):
		d.fail(v, "neither stream nor service is given, or both", "{ stream: SUBJECT } or { service: SUBJECT }", "")
		return e, false
	case stream != "" && e.Service:
		d.fail(v, "response_type, response_threshold, latency and allow_trace are for services", "", "remove them; for a stream, set allow_trace on its imports")
		return e, false
	}
	e.Subject, e.Service = stream+service, service != ""
	if e.Position > 0 {
		if tokens := strings.Split(e.Subject, "."); e.Position > len(tokens) || tokens[e.Position-1] != "*" {
			d.fail(v, fmt.Sprintf("token %d of %q is not the wildcard *", e.Position, e.Subject), "", "account_token_position is where importing accounts have their name")
			return e, false
		}
	}
	return e, true
}

// accountImport decodes one entry of an account's imports.
func (d *decoder) accountImport(v value) (im accounts.Import, ok bool) {
	var prefix string
	kinds := 0
	from := func(service bool) func(*decoder, value, string) {
		return func(d *decoder, v value, _ string) {
			kinds++
			im.Service = service
			d.block(v, []key{
				{names: []string{"account"}, accepts: "the name of an account", set: loginKey(&im.Account)},
				{names: []string{"subject"}, accepts: "a subject that the account exports", set: subjectKey(&im.Subject)},
			})
		}
	}
	before := len(d.problems)
	d.block(v, []key{
		{names: []string{"stream"}, accepts: "a block { account, subject }", set: from(false)},
		{names: []string{"service"}, accepts: "a block { account, subject }", set: from(true)},
		{names: []string{"to"}, accepts: "the subject in this account, in which $1 stands for the first wildcard *", set: nonEmpty(&im.To)},
		{names: []string{"prefix"}, accepts: "tokens without wildcards", set: func(d *decoder, v value, accepts string) {
			if s, ok := d.text(v); ok && subject.ValidLiteral(strings.TrimSuffix(s, ".")) {
				prefix = strings.TrimSuffix(s, ".") + "."
				return
			}
			d.wrong(v, accepts)
		}},
		{names: []string{"share"}, accepts: "true or false", set: boolKey(&im.Share)},
		{names: []string{"allow_trace"}, accepts: "true or false", set: boolKey(&im.AllowTrace)},
	})
	if len(d.problems) > before {
		return im, false
	}
	switch {
	case kinds != 1:
		d.fail(v, "neither stream nor service is given, or both", "{ stream: { account, subject } } or { service: { account, subject } }", "")
	case im.Account == "" || im.Subject == "":
		d.fail(v, "account or subject is missing", "{ account, subject }", "")
	case im.AllowTrace && im.Service:
		d.fail(v, "allow_trace is for streams", "", "for a service, set it on the export")
	case prefix != "" && im.Service:
		d.fail(v, "prefix is for streams", "", "use `to`")
	case prefix != "" && im.To != "":
		d.fail(v, "prefix and to exclude each other", "", "keep one of them")
	default:
		if prefix != "" {
			im.To = prefix + im.Subject
		}
		return im, true
	}
	return im, false
}

// subjectKey returns a function that decodes and stores a subject, which may have wildcards.
func subjectKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		s, ok := d.text(v)
		if !ok || !subject.Valid(s) {
			d.wrong(v, accepts)
			return
		}
		d.warnTypo(v, input.CheckSubject(s), "")
		*to = s
	}
}
