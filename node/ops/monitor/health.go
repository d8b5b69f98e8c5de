package monitor

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"

	"petiole/internal/base/health"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// healthz is the HEALTHZ document.
type healthz struct {
	Status string          `json:"status"`
	Code   int             `json:"status_code,omitempty"` // as in HTTP
	Error  string          `json:"error,omitempty"`
	Errors []healthProblem `json:"errors,omitempty"` // replaces Error if details were requested
}

type healthProblem struct {
	Type     string `json:"type"`
	Account  string `json:"account,omitempty"`
	Stream   string `json:"stream,omitempty"`
	Consumer string `json:"consumer,omitempty"`
	Error    string `json:"error"`
}

type healthOptions struct {
	Enabled     bool   `json:"js-enabled"`
	EnabledOnly bool   `json:"js-enabled-only"`
	ServerOnly  bool   `json:"js-server-only"`
	MetaOnly    bool   `json:"js-meta-only"`
	Account     string `json:"account"`
	Stream      string `json:"stream"`
	Consumer    string `json:"consumer"`
	Details     bool   `json:"details"`
}

// covers reports whether a health check with these options includes the given stream.
func (o *healthOptions) covers(account, stream string) bool {
	return !o.MetaOnly && (o.Account == "" || o.Account == account) && (o.Stream == "" || o.Stream == stream)
}

func (d *Documents) healthz(text []byte) (any, error) { return d.health(text) }

// health checks the server, or an account, a stream or a consumer.
func (d *Documents) health(text []byte) (*healthz, error) {
	o, err := options[healthOptions](text)
	if err != nil {
		return nil, err
	}
	code, problems := d.problems(&o)
	doc := &healthz{Status: "ok", Code: code}
	switch {
	case len(problems) == 0:
	case o.Details:
		doc.Status, doc.Errors = "error", problems
	case code == http.StatusBadRequest, code == http.StatusInternalServerError:
		doc.Status, doc.Error = "error", problems[0].Error
	default:
		doc.Status, doc.Error = "unavailable", problems[0].Error
	}
	return doc, nil
}

// problems lists the problems that the health check finds, and returns one HTTP status code for all
// of them.
func (d *Documents) problems(o *healthOptions) (code int, _ []healthProblem) {
	bad := func(what, without string) (int, []healthProblem) {
		return http.StatusBadRequest, []healthProblem{{Type: "BAD_REQUEST", Error: fmt.Sprintf("%q must not be empty when checking %s health", without, what)}}
	}
	unusable := cmp.Or(d.edges().Err(), d.o.Cluster.Removed())
	switch e := d.o.Engine; {
	case o.Account == "" && o.Stream != "":
		return bad("stream", "account")
	case o.Stream == "" && o.Consumer != "":
		return bad("consumer", "stream")
	case d.o.Broker.Lame(): // report lame duck mode as unhealthy, so that load balancers send clients elsewhere
		return http.StatusInternalServerError, []healthProblem{{Type: "CONNECTION", Error: "no more clients are taken: the server is about to stop"}}
	case unusable != nil:
		return http.StatusServiceUnavailable, []healthProblem{{Type: "CONNECTION", Error: unusable.Error()}}
	case o.ServerOnly || e == nil || o.Enabled || o.EnabledOnly:
		return http.StatusOK, nil
	case o.Account != "" && !slices.Contains(e.Accounts(), o.Account):
		return http.StatusNotFound, []healthProblem{{Type: "ACCOUNT", Account: o.Account, Error: fmt.Sprintf("JetStream account %q not found", o.Account)}}
	}
	if list := append(d.down(o), d.unready(o)...); len(list) > 0 {
		return http.StatusServiceUnavailable, list
	}
	if o.Stream == "" {
		return http.StatusOK, nil
	}
	p := healthProblem{Type: "STREAM", Account: o.Account, Stream: o.Stream, Error: fmt.Sprintf("JetStream stream %q not found on account %q", o.Stream, o.Account)}
	for _, s := range d.o.Engine.StreamsOf(o.Account) {
		if s.Name() != o.Stream {
			continue
		}
		if o.Consumer == "" || slices.ContainsFunc(s.ConsumerInfos(), func(c *api.ConsumerInfo) bool { return c.Name == o.Consumer }) {
			return http.StatusOK, nil
		}
		p.Type, p.Consumer = "CONSUMER", o.Consumer
		p.Error = fmt.Sprintf("JetStream consumer %q not found for stream %q on account %q", o.Consumer, o.Stream, o.Account)
	}
	return http.StatusNotFound, []healthProblem{p}
}

// down lists the conditions that stop the streams selected by o from working, in nats-server's form.
func (d *Documents) down(o *healthOptions) (list []healthProblem) {
	for _, c := range admin.StoreFaults(d.o.Engine).Conditions().With(health.Readiness) {
		switch account, stream := cmp.Or(c.Object.Account, accounts.Global), c.Object.Name; {
		case stream == "" && c.Cause == "":
			list = append(list, healthProblem{Type: "JETSTREAM", Error: c.Text})
		case stream == "":
			list = append(list, healthProblem{Type: "JETSTREAM", Error: "JetStream takes no messages: " + c.Cause})
		case o.covers(account, stream):
			list = append(list, healthProblem{Type: "STREAM", Account: account, Stream: stream, Error: fmt.Sprintf("JetStream stream '%s > %s' is out of service: %s", account, stream, c.Cause)})
		}
	}
	return list
}

// unready lists the reasons why this node has not caught up with its cluster. A rolling upgrade
// waits until there are none. A check of just one account or stream requires only that the meta
// group and the streams in question have leaders.
func (d *Documents) unready(o *healthOptions) (list []healthProblem) {
	c := d.o.Cluster
	if o.Account == "" && !o.MetaOnly {
		if err := c.Health(); err != nil {
			return []healthProblem{{Type: "JETSTREAM", Error: "JetStream is not current: " + err.Error()}}
		}
		return nil
	}
	if meta := c.Meta(); meta != nil && meta.Leader == "" {
		return []healthProblem{{Type: "JETSTREAM", Error: "JetStream has not established contact with a meta leader"}}
	}
	if o.MetaOnly {
		return nil
	}
	for _, s := range d.o.Engine.StreamsOf(o.Account) {
		if o.covers(o.Account, s.Name()) && d.streamCluster(o.Account, s.Name()).Leader == "" {
			list = append(list, healthProblem{Type: "STREAM", Account: o.Account, Stream: s.Name(), Error: fmt.Sprintf("JetStream stream '%s > %s' has no leader", o.Account, s.Name())})
		}
	}
	return list
}
