// Package admin is the local interface to a running program: HTTP and JSON over a unix socket in
// the store directory. Any user who may open the socket can use it. It is not reachable over the
// network.
package admin

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/base/network"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/fleet/unstored"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/broker/sender"
	"petiole/node/deliver"
	"petiole/node/orders"
	"petiole/storage/vfs"
	"petiole/sync/imports"
	"petiole/sync/link"
	"petiole/sync/live"
)

// SocketName is the socket's name within the store directory.
const SocketName = "admin.sock"

// statusPath is the URL path of the status document.
const statusPath = "/v1/status"

// The commands about a program's own conditions.
const (
	StatusCommand = "status" // answers with the [Status]; it is for remote callers
	AckCommand    = "ack"    // takes a [health.Code] or "", and answers with the acknowledged [health.List]
)

// Status is a running program's description of itself.
type Status struct {
	Program    string        `json:"program"` // edge or hub
	Version    string        `json:"version"`
	ServerName string        `json:"server_name"`
	ServerID   string        `json:"server_id"`
	PID        int           `json:"pid"`
	Start      time.Time     `json:"start"`
	Ready      time.Duration `json:"ready_ns"` // time from the start until clients could connect
	ClientURL  string        `json:"client_url"`
	HTTPURL    string        `json:"http_url,omitempty"`   // absent if HTTP is off
	HTTPError  string        `json:"http_error,omitempty"` // why the listener of http_default is off
	ConfigFile string        `json:"config_file,omitempty"`
	Refused    *Refused      `json:"reload_refused,omitempty"` // describes the last configuration reload if it failed; absent otherwise
	Broker     Broker        `json:"broker"`
	JetStream  *JetStream    `json:"jetstream,omitempty"` // absent if JetStream is off
	WebSocket  *WebSocket    `json:"websocket,omitempty"` // absent without such a port
	MQTT       *MQTT         `json:"mqtt,omitempty"`      // absent if MQTT is off
	LeafNodes  *LeafNodes    `json:"leafnodes,omitempty"` // absent without a port for leaf nodes or remotes
	// Senders lists the last minute's three largest senders, the largest first.
	Senders []sender.Report `json:"senders,omitempty"`
	// Unstored lists the subjects of the last week's messages that no stream has stored.
	Unstored []unstored.Entry `json:"unstored,omitempty"`
	// ConfigWarnings lists the settings in force that have no effect or may be mistakes.
	ConfigWarnings []string `json:"config_warnings,omitempty"`
	// Listen holds the address that each listener is bound to: clients, websocket, mqtt, leafnodes
	// and http. The URLs say how this machine reaches them.
	Listen map[string]string `json:"listen,omitempty"`

	Hub   *link.EdgeStatus `json:"hub,omitempty"`   // at an edge or a site: its link to the hub; absent if none is configured
	Edges *link.HubStatus  `json:"edges,omitempty"` // at a hub: the connected edges
	// LinkLeader is the node of a clustered site that runs the link to head office.
	LinkLeader string `json:"link_holder,omitempty"`
	// Live describes an edge's live subjects, whose messages cross the link without being stored.
	// LiveEdges describes the same for the edges connected to this hub node.
	Live      *live.Status      `json:"live,omitempty"`
	LiveEdges []live.LinkStatus `json:"live_edges,omitempty"`
	// Plan says whether an invited edge has applied the latest plan, which is the configuration
	// that its hub sends to it.
	Plan *plan.Status `json:"plan,omitempty"`
	// SharesLog and UpgradeKeys are what an edge's owner allows its hub.
	SharesLog   bool     `json:"shares_log,omitempty"`
	UpgradeKeys []string `json:"upgrade_keys,omitempty"`
	// Upgrade describes an edge's upgrade from its hub; absent without the owner's consent.
	Upgrade *fleet.Upgrade `json:"upgrade,omitempty"`
	// Imports describes the hub streams that an edge keeps a copy of. Feeds describes the same at a
	// hub, for its connected edges.
	Imports []imports.Status    `json:"imports,omitempty"`
	Feeds   []imports.HubStatus `json:"feeds,omitempty"`
	// Sinks describes the tables and directories into which a hub writes streams.
	Sinks []fleet.Sink `json:"sinks,omitempty"`
	// Deliver describes the streams and imports whose messages reach subscribers.
	Deliver []deliver.Status `json:"deliver,omitempty"`
	// Dispatch describes the orders that wait at an edge, and Orders those of a hub.
	Dispatch []orders.Status `json:"dispatch,omitempty"`
	Orders   []fleet.Orders  `json:"orders,omitempty"`
	// Cluster describes a hub's connections to the other nodes; absent without a cluster.
	Cluster *Cluster `json:"cluster,omitempty"`
	// Replication describes the cluster's streams; absent without a cluster.
	Replication *Replication `json:"replication,omitempty"`
	// Gateways describes the connections to other clusters; absent if none are configured.
	Gateways *Gateways `json:"gateways,omitempty"`
	// NameConflicts describes the names and domains that two edges or leaf nodes want.
	NameConflicts []string `json:"name_conflicts,omitempty"`
	// Attention lists what an operator must do so that exports reach the hub, the most urgent
	// first.
	Attention []Attention `json:"attention,omitempty"`
	// HubAdvice names each cause that many edges share.
	HubAdvice []string `json:"hub_advice,omitempty"`
	// Problems holds the problems that no other field describes.
	Problems []Trouble `json:"problems,omitempty"`
	// Expiries lists the program's certificates, and an edge's credentials.
	Expiries []Expiry `json:"expiries,omitempty"`
	// Conditions has all problems and notes, the worst first. At a hub it includes those of the edges.
	Conditions health.List `json:"conditions"`
}

// Attention is an edge that needs an operator's action. A hub lists any of its edges, and an edge
// lists itself. Both also list their streams that have lost messages, with an empty Edge.
type Attention struct {
	Stream string `json:"stream,omitempty"`
	Edge   string `json:"edge"`
	Advice string `json:"advice"`
	Shared bool   `json:"shared,omitempty"` // [Status.HubAdvice] covers it
}

// Refused describes a failed reload of the configuration. The program keeps its previous
// configuration.
type Refused struct {
	Time    time.Time `json:"time"`
	Reasons []string  `json:"reasons"` // the errors, each with its file and line if these are known
}

// Broker summarises the client connections and their traffic.
type Broker struct {
	Connections   int    `json:"connections"`
	TotalConns    uint64 `json:"total_connections"`
	Subscriptions int    `json:"subscriptions"` // excludes the server's internal subscriptions
	InMsgs        uint64 `json:"in_msgs"`
	InBytes       uint64 `json:"in_bytes"`
	OutMsgs       uint64 `json:"out_msgs"`
	OutBytes      uint64 `json:"out_bytes"`
	SlowConsumers uint64 `json:"slow_consumers"`
	StaleConns    uint64 `json:"stale_connections"`
	AuthErrors    uint64 `json:"auth_errors"`
	ProtoErrors   uint64 `json:"protocol_errors"`
}

// WebSocket describes the port for WebSocket.
type WebSocket struct {
	URL         string `json:"url"`
	Connections int    `json:"connections"` // NATS and MQTT clients together
}

// FromBroker converts the broker's counters.
func FromBroker(s broker.Stats) Broker {
	return Broker{
		Connections: s.Connections, TotalConns: s.TotalConns, Subscriptions: max(s.Subscriptions-s.Internal, 0),
		InMsgs: s.InMsgs, InBytes: s.InBytes, OutMsgs: s.OutMsgs, OutBytes: s.OutBytes,
		SlowConsumers: s.SlowConsumers, StaleConns: s.StaleConns, AuthErrors: s.AuthErrors, ProtoErrors: s.ProtoErrors,
	}
}

// statusStall is the [StallLimit] of a status. It is short, because monitors wait for the check.
const statusStall = 20 * time.Second

// Server serves the admin socket.
type Server struct {
	http *http.Server
	done chan struct{}

	command atomic.Pointer[Command] // nil until Handle is called
	backup  atomic.Pointer[Backup]  // nil until HandleBackup is called
}

// Unavailable reports whether an error of Serve means that no socket can be created, in which case
// the program runs without one. That happens on a full disk (btrfs then cannot create names), and
// on systems without unix sockets, such as Windows before version 10.
func Unavailable(err error) bool {
	const noFamily = syscall.Errno(10047) // WSAEAFNOSUPPORT
	return vfs.IsNoSpace(err) || runtime.GOOS == "windows" && errors.Is(err, noFamily)
}

// Socket is the address of an admin socket.
type Socket struct {
	Path    string
	Network network.Network // nil: the system's
}

// Serve listens on the socket, and responds to status requests with the result of status.
// An error of status, as during startup or shutdown, becomes a 503 response.
func (at Socket) Serve(status func() (Status, error), log *slog.Logger) (*Server, error) {
	ln, err := network.Or(at.Network).ListenUnix(at.Path)
	switch {
	case errors.Is(err, network.ErrTaken):
		return nil, fmt.Errorf("admin socket %s: %w: stop that, or name another with --socket", at.Path, err)
	case errors.Is(err, network.ErrNoSocket):
		return nil, fmt.Errorf("admin socket %s: %w: move it away, or name another with --socket", at.Path, err)
	case errors.As(err, new(*fs.PathError)):
		return nil, fmt.Errorf("admin socket: %w", err)
	case err != nil:
		return nil, fmt.Errorf("admin socket %s: %w", at.Path, err)
	}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+statusPath, func(w http.ResponseWriter, r *http.Request) {
		var st Status
		var err error
		w = withHeartbeats(w, r, statusStall, func(context.Context) { st, err = status() })
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		enc := json.NewEncoder(w)
		enc.SetIndent("", "  ")
		if err := enc.Encode(st); err != nil {
			log.Debug("admin answer not sent", "error", err)
		}
	})
	s := &Server{done: make(chan struct{})}
	mux.HandleFunc("POST "+CommandPath+"{name}", s.serveCommand(log))
	mux.HandleFunc("GET "+backupPath, s.serveBackup)
	s.http = &http.Server{Handler: mux, ConnContext: withPeer, ReadHeaderTimeout: 5 * time.Second, WriteTimeout: 10 * time.Second, ErrorLog: slog.NewLogLogger(log.Handler(), slog.LevelDebug)}
	go func() {
		defer close(s.done)
		if err := s.http.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			log.Warn("admin socket stopped answering", "error", err)
		}
	}()
	return s, nil
}

// Close stops answering and removes the socket.
func (s *Server) Close() error {
	err := s.http.Close()
	<-s.done
	return err
}

// ErrNotRunning reports that no program is listening on the socket.
var ErrNotRunning = errors.New("no running program answers")

// ErrBusy reports that the program is starting or stopping, and cannot handle requests.
var ErrBusy = errors.New("no answer for the moment")

// Ask returns the status of the program at the socket, or an error
// that wraps [ErrNotRunning] or [ErrBusy].
func (at Socket) Ask(ctx context.Context) (Status, error) {
	var st Status
	err := at.call(ctx, http.MethodGet, statusPath, nil, func(resp *http.Response) error {
		if resp.StatusCode != http.StatusOK {
			return fmt.Errorf("the program answers %s", resp.Status)
		}
		return json.NewDecoder(resp.Body).Decode(&st)
	})
	return st, err
}

// call sends a request to the program at the socket, and passes the response to read.
func (at Socket) call(ctx context.Context, method, path string, body io.Reader, read func(*http.Response) error) error {
	tr := &http.Transport{DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return network.Or(at.Network).DialUnix(ctx, at.Path)
	}}
	defer tr.CloseIdleConnections()
	req, err := http.NewRequestWithContext(ctx, method, "http://petiole"+path, body)
	if err != nil {
		return err
	}
	req.Header.Set(sudoHeader, url.QueryEscape(os.Getenv("SUDO_USER")))
	resp, err := RoundTrip(tr, req)
	if err != nil {
		if errors.Is(err, syscall.ECONNREFUSED) || errors.Is(err, fs.ErrNotExist) || errors.As(err, new(*fs.PathError)) {
			return fmt.Errorf("%w on %s: %w", ErrNotRunning, at.Path, err)
		}
		return at.failure(method, err)
	}
	defer resp.Body.Close()
	if resp.StatusCode == http.StatusServiceUnavailable {
		why, _ := io.ReadAll(io.LimitReader(resp.Body, 1<<10)) // ignore a read error: part of the reason is good enough
		return fmt.Errorf("%w: %s", ErrBusy, strings.TrimSpace(string(why)))
	}
	var refusal *CommandError
	if err := read(resp); err != nil && !errors.As(err, &refusal) {
		return at.failure(method, err)
	} else if err != nil {
		return err
	}
	return nil
}

// failure describes a request that has got no whole answer.
func (at Socket) failure(method string, err error) error {
	switch {
	case !errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("ask on %s: %w", at.Path, err)
	case method == http.MethodGet:
		return fmt.Errorf("the program on %s has not answered in time: %s", at.Path, timeoutRemedy)
	}
	return fmt.Errorf("the program on %s has not answered in time%s", at.Path, commandTimedOut)
}
