package config

import (
	"cmp"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"petiole/internal/base/lazyregexp"
)

// DefaultSinkEvery is how long a sink collects messages for a file.
const DefaultSinkEvery = 5 * time.Minute

// Sink writes a hub's stream into a table or a directory. Either Postgres or Directory is set.
type Sink struct {
	Name    string // unique in the account
	Account string // empty: the global account
	Stream  string

	Postgres string // a URL, which may contain a password
	Schema   string // empty: the database chooses
	Table    string

	Deduplicate bool // the table gets one row for equal messages with a Nats-Msg-Id
	AcrossEdges bool // also if they come from different edges
	Remember    bool // a trigger records changes of the rows, and the sink undoes none of them
	// DeduplicateByDefault and RememberByDefault say that the file lacks the key. The sink then goes without where it must.
	DeduplicateByDefault, RememberByDefault bool

	Directory string
	Every     time.Duration
}

// IsTable reports whether the sink writes rows, which can later be counted, changed and erased.
func (s Sink) IsTable() bool { return s.Table != "" }

const (
	acceptsSink       = "{ stream: NAME, postgres: URL, table: NAME } or { stream: NAME, directory: PATH }"
	acceptsPostgres   = `a URL in quotes, such as "postgres://USER:PASSWORD@HOST/DATABASE"`
	acceptsIdentifier = "a name of 1 to 63 bytes, without NUL"

	// maxIdentifier is the length in bytes at which PostgreSQL cuts a name.
	maxIdentifier = 63
)

// sinks decodes the hub's list of sinks.
func (c *Config) sinks(d *decoder, v value, _ string) {
	d.list(v, func(item value) {
		var s Sink
		known := len(d.problems)
		d.block(item, []key{
			{names: []string{"stream"}, accepts: acceptsStream, set: nonEmpty(&s.Stream)},
			{names: []string{"name"}, accepts: "a name without blanks", set: nameKey(&s.Name)},
			{names: []string{"account"}, accepts: "the name of one of `accounts`", set: accountKey(&s.Account)},
			{names: []string{"postgres"}, accepts: acceptsPostgres, hidden: true, set: postgresKey(&s.Postgres)},
			{names: []string{"schema"}, accepts: acceptsIdentifier, set: nonEmpty(&s.Schema)},
			{names: []string{"table"}, accepts: acceptsIdentifier, set: nonEmpty(&s.Table)},
			{names: []string{"deduplicate"}, accepts: "true, false or across_edges", set: s.deduplicate},
			{names: []string{"remember"}, accepts: "true or false", set: boolKey(&s.Remember)},
			{names: []string{"directory"}, accepts: "a directory that exists", set: nonEmpty(&s.Directory)},
			{names: []string{"every"}, accepts: `a duration of at least "1s", such as "5m"`, set: ownDurationKey(&s.Every, time.Second)},
		})
		if len(d.problems) > known {
			return
		}
		s.Name = cmp.Or(s.Name, s.Stream)
		if s.Postgres != "" {
			s.Table = cmp.Or(s.Table, strings.ToLower(s.Stream))
			s.DeduplicateByDefault, s.RememberByDefault = !item.hasKey("deduplicate"), !item.hasKey("remember")
			s.Deduplicate = s.Deduplicate || s.DeduplicateByDefault
			s.Remember = s.Remember || s.RememberByDefault
		} else {
			s.Every = cmp.Or(s.Every, DefaultSinkEvery)
		}
		d.checkSink(item, &s)
		for i := 0; i < len(c.Sinks) && len(d.problems) == known; i++ {
			d.compareSinks(item, &s, &c.Sinks[i])
		}
		c.Sinks = append(c.Sinks, s)
	})
}

func (s *Sink) deduplicate(d *decoder, v value, accepts string) {
	if v.raw == "across_edges" {
		s.Deduplicate, s.AcrossEdges = true, true
		return
	}
	boolKey(&s.Deduplicate)(d, v, accepts)
}

// checkSink validates one sink, without comparing it with the others.
func (d *decoder) checkSink(item value, s *Sink) {
	switch {
	case s.Stream == "":
		d.fail(item, "stream is missing", acceptsSink, "")
	case !ValidStreamName(s.Stream):
		d.fail(item, show(s.Stream)+" cannot be a stream", acceptsStream, "")
	case s.Postgres == "" && s.Directory == "":
		d.fail(item, "postgres or directory is missing", acceptsSink, "")
	case s.Postgres != "" && s.Directory != "":
		d.fail(item, "postgres and directory exclude each other", "", "write two sinks, and give one a `name`")
	case s.Postgres != "" && s.Every != 0:
		d.fail(item, "every applies only to a directory", "", "remove it: a table gets each message at once")
	case s.Directory != "" && s.Schema+s.Table != "":
		d.fail(item, "schema and table apply only to postgres", "", "remove them")
	case s.Directory != "" && s.Deduplicate:
		d.fail(item, "deduplicate applies only to postgres", "", "remove it, and let the files' readers skip repeated values of Nats-Msg-Id")
	case s.Directory != "" && s.Remember:
		d.fail(item, "remember applies only to postgres", "", "remove it: files have no rows to correct")
	case strings.Contains(s.Directory, "://"):
		d.fail(item, "directory is a URL", "", "name a directory of this machine, and copy its files with a tool such as rclone")
	case s.Schema == "" && strings.Contains(s.Table, "."):
		d.warn(item, "the dot in "+show(s.Table)+" is part of the table's name", "name a schema with `schema`")
	}
	for _, name := range []string{s.Schema, s.Table} {
		if len(name) > maxIdentifier || strings.Contains(name, "\x00") {
			d.fail(item, show(name)+" cannot be a table or a schema", acceptsIdentifier, "")
		}
	}
}

// compareSinks checks that s does not conflict with an earlier sink.
func (d *decoder) compareSinks(item value, s, other *Sink) {
	switch {
	case s.Postgres != "" && s.Postgres == other.Postgres && s.Schema == other.Schema && s.Table == other.Table:
		d.fail(item, fmt.Sprintf("sink %s writes into the same table", show(other.Name)), "", "give each sink a table of its own")
	case s.Directory != "" && other.Directory != "" && sameDirectory(s.Directory, other.Directory):
		d.fail(item, fmt.Sprintf("sink %s writes into the same directory", show(other.Name)), "", "give each sink a directory of its own")
	case s.Account == other.Account && s.Name == other.Name:
		d.fail(item, "two sinks are called "+show(s.Name), "", "give one of them another `name`")
	}
}

// sameDirectory compares two paths. The running sinks notice other ways to name one destination.
func sameDirectory(a, b string) bool {
	a, errA := filepath.Abs(a)
	b, errB := filepath.Abs(b)
	return errA == nil && errB == nil && a == b
}

// cutPassword matches a URL in which a character of the password ends the host part. Errors would
// then show pieces of the password as the port and the database.
var cutPassword = lazyregexp.New(`^\w+://[^/?#]*(/[^?]*|#.*|(/[^?]*)?\?[^=]*)@`)

// postgresKey returns a function that stores the URL of a database. It refuses libpq's other syntax,
// in which a password cannot be recognized and masked.
func postgresKey(to *string) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		switch text, _ := v.raw.(string); {
		case !strings.HasPrefix(text, "postgres://") && !strings.HasPrefix(text, "postgresql://"):
			d.wrong(v, accepts)
		case cutPassword().MatchString(text):
			d.fail(v, "the URL has an @ after its host", "", "in a password or a name, write / as %2F, ? as %3F, # as %23 and @ as %40")
		default:
			*to = text
		}
	}
}
