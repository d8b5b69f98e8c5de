package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/base/health"
	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/access/accounts"
	"petiole/node"
	"petiole/node/ops/admin"
	"petiole/sync/live"
	"petiole/sync/transfer"
)

// statusCommand returns the status command.
func statusCommand(f *Flags) *cobra.Command {
	var asJSON, check bool
	c := &cobra.Command{
		Use:   "status",
		Short: "Show the status of the running program",
		Long: `Show the status of the running program. The command connects to the admin socket in
the store directory. Pass the same -c or -sd as to the program, or name the socket with
--socket.

With --check it prints one line for each problem, for scripts. The exit code is then 0 if
there is none, 2 if the program refuses messages or a stream is out of service, and 1 for
other problems, such as a silent edge.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			st, err := f.Ask(cmd)
			if err != nil {
				return err
			}
			if check && st.Program != "" && st.Program != f.kind().String() {
				return node.Exit(node.ExitUnavailable, node.OtherProgram(st.Program, f.kind().String()))
			}
			if out := cmd.OutOrStdout(); !asJSON && OnScreen(out) {
				return Fit(out, func(w io.Writer) error {
					if check {
						return checkStatus(w, withFacts(&st), false)
					}
					return writeScreenStatus(w, &st)
				})
			}
			if check {
				return checkStatus(cmd.OutOrStdout(), &st, asJSON)
			}
			if asJSON {
				st.Conditions = append(health.List{}, st.Conditions...) // an empty list, and not null
				return WriteJSON(cmd.OutOrStdout(), st)
			}
			return writeStatus(cmd.OutOrStdout(), &st)
		},
	}
	c.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	c.Flags().BoolVar(&check, "check", false, "print only problems, and report them in the exit code")
	return c
}

// writeStatus prints a status as text for a pipe or a file.
func writeStatus(out io.Writer, st *admin.Status) error {
	st = withBoundURLs(st)
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	row := rowsTo(w)
	writeServerRows(row, st)
	writeLinkRows(row, st)
	writeEdgeRows(row, st)
	writeCluster(w, st)
	writeConditions(w, st)
	return w.Flush()
}

// rowWriter prints one row of a status.
type rowWriter = func(name, format string, args ...any)

func rowsTo(w io.Writer) rowWriter {
	return func(name, format string, args ...any) { fmt.Fprintf(w, "%s\t%s\n", name, fmt.Sprintf(format, args...)) }
}

// writeServerRows describes the process, its clients and its store.
func writeServerRows(row rowWriter, st *admin.Status) {
	row(st.Program, "%s, version %s, process %d", st.ServerName, st.Version, st.PID)
	row("up", "%s, ready %s after its start", time.Since(st.Start).Round(time.Second), st.Ready.Round(100*time.Microsecond))
	if r := st.Refused; r != nil {
		for i, reason := range r.Reasons {
			if i == 0 {
				reason = fmt.Sprintf("not reloaded at %s: %s", r.Time.Format(time.DateTime), reason)
			}
			row([]string{"configuration", ""}[min(i, 1)], "%s", reason)
		}
	}
	for _, text := range st.ConfigWarnings {
		row("warning", "%s", text)
	}
	row("clients", "%s, %d connected, %d subscriptions", st.ClientURL, st.Broker.Connections, st.Broker.Subscriptions)
	if ws := st.WebSocket; ws != nil {
		row("websocket", "%s, %d connected", ws.URL, ws.Connections)
	}
	if st.MQTT != nil {
		writeMQTT(row, st.MQTT, st.Cluster != nil)
	}
	if addr := st.Listen["mqtt_plain"]; addr != "" {
		row("", "also without TLS, at mqtt://%s", addr)
	}
	if st.LeafNodes != nil {
		writeLeafNodes(row, st.LeafNodes)
	}
	if st.HTTPURL != "" {
		row("http", "%s", st.HTTPURL)
	}
	if st.HTTPError != "" {
		row("http", "off: %s", st.HTTPError)
	}
	row("messages", "%d in (%s), %d out (%s)", st.Broker.InMsgs, Bytes(st.Broker.InBytes), st.Broker.OutMsgs, Bytes(st.Broker.OutBytes))
	for _, s := range st.Senders {
		row("sender", "%s", senderText(s))
	}
	for _, line := range UnstoredLines(st.Unstored, time.Now()) {
		row("not stored", "%s", line)
	}
	if st.Broker.SlowConsumers > 0 {
		row("slow consumers", "%d disconnected", st.Broker.SlowConsumers)
	}
	if js := st.JetStream; js != nil {
		sync := "always"
		if js.SyncInterval > 0 {
			sync = js.SyncInterval.String()
		}
		row("store", "%s, sync %s", js.StoreDir, sync)
		row("log", "%s (budget %s), %s and %s since the start", Bytes(uint64(js.Log.Bytes)), Bytes(uint64(js.Log.Budget)),
			count(js.Log.Records, "record"), count(js.Log.Syncs, "sync"))
		if wr := js.Written; wr.Amplification > 0 && st.Replication == nil { // skip this line in a cluster, where the numbers would omit the writes to the Raft log
			row("written", "%.2f times the size of the messages, since %s: %s of messages, %s of log, %s of streams' files",
				wr.Amplification, wr.Since.Format(time.DateOnly), Bytes(wr.Messages), Bytes(wr.Log), Bytes(wr.Files))
		}
		if js.Log.Stalled > 0 {
			row("disk", "does not answer, for %s so far (%s): nothing is acknowledged until it does", js.Log.Stalled.Round(100*time.Millisecond), js.Log.Waiting)
		}
		if sp := js.Space; sp.Full {
			row("disk", "full for %s, messages are refused until there is room: %s", time.Since(sp.Since).Round(time.Second), sp.Reason)
		}
		if js.Limit != "" {
			row("disk", "streams have reached %s, messages are refused", js.Limit)
		}
		if d := js.Damage; d != (admin.Damage{}) {
			row("damage", "%s repaired with %s lost, %s quarantined, %s of the log lost, %s put aside", count(d.Repairs, "stream"),
				count(d.LostMsgs, "message"), count(d.Quarantines, "stream"), count(d.LostRecords, "record"), count(d.Parked, "file"))
		}
		for _, s := range js.Streams {
			notes := ""
			if s.State == "resting" {
				notes = ", resting: " + s.Reason
			} else if s.State != "" {
				row("stream "+s.Label(), "%s: %s", s.State, s.Reason)
				continue
			}
			if s.Compressed {
				notes = ", has used compression" + notes
			}
			if s.CompactionPostponed != "" {
				row("disk", "the files of stream %s cannot be compacted yet: %s", s.Label(), s.CompactionPostponed)
			}
			for _, c := range s.Copies {
				row(c.Kind+" "+s.Label(), "%s", copyText(&c))
			}
			if s.Msgs == 0 { // in an empty stream, First is only the next sequence to be assigned
				row("stream "+s.Label(), "empty, last was %d%s", s.Last, notes)
				continue
			}
			text := fmt.Sprintf("%s (%s), %d to %d", count(s.Msgs, "message"), Bytes(s.Bytes), s.First, s.Last)
			if s.LostMsgs > 0 {
				text += fmt.Sprintf(", %d lost to damage", s.LostMsgs)
			}
			row("stream "+s.Label(), "%s%s", text, notes)
		}
	} else {
		row("jetstream", "off")
	}
}

// writeLinkRows describes the ways on which messages come from and go to other machines.
func writeLinkRows(row rowWriter, st *admin.Status) {
	for _, d := range st.Deliver {
		row("deliver "+accounts.Label(d.Account, d.Stream), "%s: %s", strings.Join(d.Subjects, " "), d.Summary)
	}
	writeOrderRows(row, st)
	for i := range st.Sinks {
		s := &st.Sinks[i]
		row("sink "+accounts.Label(s.Account, s.Name), "%s: %s", s.Destination, s.Summary)
		for _, e := range s.Events {
			row("", "%s ago, %s", fleet.Span(max(time.Since(e.Time), 0)), e.Text)
		}
	}
	if h := st.Hub; h != nil {
		above := "hub"
		if st.Program == config.Hub.String() {
			above = "head office"
		}
		if st.LinkLeader != "" {
			row("link", "node %s holds it", st.LinkLeader)
		}
		if h.ProxyError != "" {
			row("proxy", "none is used: %s", h.ProxyError)
		}
		switch {
		case h.Connected:
			row(above, "%s at %s, connected%s for %s, round trip %s", h.HubName, h.URL, toAccount(h.HubAccount), time.Since(h.Since).Round(time.Second), h.RTT.Round(10*time.Microsecond))
			if h.Transport != "" {
				row("carrier", "%s", TransportText(h.Transport, h.TransportReason))
			}
			if h.KeepAlive > 0 {
				row("keepalive", "every %s while idle, about %.0f MB a month", h.KeepAlive, float64(h.IdleCost)/1e6)
			}
			if h.Obstacle != "" {
				row("obstacle", "%s", h.Obstacle)
			}
		case h.LastError != "":
			// Show the age of the error, because the next connection attempt may take a while to
			// fail.
			row(above, "not connected: %s, %s ago (%s)", h.LastError, time.Since(h.LastErrorTime).Round(time.Second), count(h.Attempts, "attempt"))
		default:
			row(above, "not connected (%s), no answer yet", count(h.Attempts, "attempt"))
		}
		if h.Budget != nil {
			row("budget", "%v", h.Budget)
		}
		for _, e := range h.Exports {
			row("export "+ShortLabel(e.Label()), "%s", exportText(&e, time.Now()))
		}
		for _, im := range h.Imports {
			label := im.Label()
			if im.As != "" {
				label += " as " + im.As
			}
			row("import "+label, "%s", ImportText(&im, time.Now()))
		}
		for _, im := range st.Imports {
			for _, f := range im.Floors {
				const text = "has begun after sequence %d, as far as it had come on the former computer; for all messages, run `nats consumer reset %s %s --sequence 1`"
				row("consumer "+f.Consumer, text, f.Seq, cmp.Or(im.As, im.Stream), f.Consumer)
			}
		}
		if st.SharesLog {
			row("log", "the hub may read it")
		}
		if st.Upgrade != nil {
			row("upgrade", "%s", UpgradeText(st.Upgrade))
		}
		if p := st.Plan; p != nil {
			if p.Reason != "" {
				row("plan", "the hub's latest one is not applied in full: %s", p.Reason)
			} else if p.State == plan.Applied && len(p.Refused) > 0 {
				row("plan", "applied in part")
			} else {
				row("plan", "%s", p.State)
			}
			if p.Warning != "" {
				row("plan", "%s", p.Warning)
			}
			for _, r := range p.Refused {
				row("plan", "%q is refused: %s", r.Entry, r.Reason)
			}
		}
		if st.Live != nil && st.Live.State == live.StateAway {
			row("live", "the hub does not answer, so requests to it get \"no responders\"")
		}
		if st.Live != nil && st.Live.DomainRefused != "" {
			row("domain", "the hub's clients cannot reach this JetStream: %s", st.Live.DomainRefused)
		} else if st.Live != nil && st.Live.Domain != "" {
			row("domain", "the hub's clients reach this JetStream as %s", st.Live.Domain)
		}
		for _, l := range h.Live {
			row("live "+l.Label(), "%s", liveText(&l, time.Now()))
		}
	}
	if c := st.Cluster; c != nil {
		row("cluster", "%s at %s, %s connected", cmp.Or(c.Name, "unnamed"), c.Addr, count(uint64(len(c.Nodes)), "other node"))
	}
	if g := st.Gateways; g != nil {
		row("gateway", "%s at %s, %s connected", g.Name, g.Addr, count(uint64(len(g.Outbound)), "other cluster"))
	}
	if h := st.Edges; h != nil {
		row("edges", "%d connected at %s, certificate %s", len(h.Edges), h.Addr, h.Fingerprint)
		if len(h.TCP) > 0 {
			row("", "also on TCP at %s", strings.Join(h.TCP, " and "))
		}
		if h.TCPError != "" {
			row("", "not on TCP, which edges need where UDP is blocked: %s", h.TCPError)
		}
		if h.Refused > 0 {
			row("", "%s refused, the last %s ago: %s", count(h.Refused, "connection"), time.Since(h.ErrorTime).Round(time.Second), h.LastError)
		}
	}
}

// writeEdgeRows describes the edges that are linked to this node.
func writeEdgeRows(row rowWriter, st *admin.Status) {
	if h := st.Edges; h != nil {
		for _, e := range h.Edges {
			row("edge "+e.Name, "%s from %s%s for %s, round trip %s", e.EdgeID, e.Addr, toAccount(e.Account), time.Since(e.Since).Round(time.Second), e.RTT.Round(10*time.Microsecond))
			if e.TransportReason != "" {
				row("", "over %s", e.TransportReason)
			}
			for _, x := range e.Exports {
				text := fmt.Sprintf("%s from %s, through %d", accounts.Label(e.Account, x.To), x.Label(), x.Through)
				if x.MsgRate >= 0.05 {
					text += fmt.Sprintf(", %s messages/s", rate(x.MsgRate))
				}
				if x.Namesake != "" {
					text += fmt.Sprintf(", as does edge %s with the same name: give each a server_name of its own", x.Namesake)
				}
				if x.Error != "" {
					text += ", " + x.Error
				}
				row("", "%s", text)
			}
		}
	}
}

// toAccount formats the hub account that an edge exports to. It returns "" for the global account.
func toAccount(name string) string {
	if name == "" {
		return ""
	}
	return fmt.Sprintf(" to account %s", name)
}

// exportText describes the state of an export in one line.
func exportText(e *transfer.ExportStatus, now time.Time) string {
	text := "to " + e.To
	if len(e.Except) > 0 {
		text = "except " + strings.Join(e.Except, " ") + " " + text
	}
	if len(e.Subjects) > 0 && e.Stream != "" {
		text += " by stream " + e.Stream
	}
	switch {
	case e.Retired:
		text += ", no longer exported"
	case e.Reduce != "":
		text += fmt.Sprintf(", rule '%s' has reduced %d of %d", e.Reduce, e.Ledger.Stored, e.Ledger.Acknowledged())
	default:
		text += fmt.Sprintf(", hub has %d of %d", e.Through, e.Last)
	}
	if e.LagMsgs > 0 {
		text += fmt.Sprintf(", %d behind (about %s, oldest %s ago)", e.LagMsgs, Bytes(e.LagBytes), e.LagAge.Round(time.Second))
	}
	if e.Paused != "" {
		text += ", paused: " + e.Paused
	}
	if e.MsgRate >= 0.05 {
		text += fmt.Sprintf(", %s messages/s (%s/s)", rate(e.MsgRate), Bytes(uint64(e.ByteRate)))
	}
	if lost := e.Ledger.Lost.Total(); lost.Msgs > 0 {
		text += fmt.Sprintf(", %s lost", lost)
	}
	if details := e.Ledger.Details(); len(details) > 0 {
		text += " (" + strings.Join(details, ", ") + ")"
	}
	if e.Regressions > 0 {
		text += fmt.Sprintf(", history cut %s", count(e.Regressions, "time"))
	}
	if len(e.Overlaps) > 0 && e.Stream != "" {
		text += fmt.Sprintf(", some subjects are not captured: stream %s covers only part of them", strings.Join(e.Overlaps, ", "))
	}
	if e.Advice != "" {
		text += ", " + e.Advice
	}
	switch {
	case e.LastError == "":
	case !e.Failing:
		text += fmt.Sprintf(", last error %s ago: %s", now.Sub(e.LastErrorTime).Round(time.Second), e.LastError)
	default:
		text += ", " + e.LastError
	}
	return text
}

// ImportText describes the state of an import in one line.
func ImportText(im *fleet.Import, now time.Time) string {
	if im.Removed {
		return im.Problem()
	}
	text := fmt.Sprintf("%s, has the hub's messages through %d", im.State(), im.Through)
	if im.Lacks > 0 {
		text += ", lacks " + count(im.Lacks, "message")
	}
	if lag := im.Lag(now); lag > 0 {
		text += ", last current " + fleet.Span(lag) + " ago"
	}
	if im.Pending > 0 {
		text += fmt.Sprintf(", %d pending for its consumers", im.Pending)
	}
	if im.Kept > 0 {
		text += fmt.Sprintf(", keeps %d that the hub has lost to damage", im.Kept)
	}
	if im.Withheld > 0 {
		text += fmt.Sprintf(", its new filter has brought %d that a reader had passed", im.Withheld)
	}
	if reason := cmp.Or(im.Problem(), im.Paused); reason != "" {
		text += ": " + reason
	}
	return text
}

// liveText describes in one line the state of a live entry: a subject whose messages cross the link
// without being stored.
func liveText(l *fleet.Live, now time.Time) string {
	text := count(l.Msgs, "message")
	if l.Prefix != "" {
		text = l.HubSubject() + " at the hub, " + text
	}
	if l.Waiting > 0 {
		text += fmt.Sprintf(", %d waiting", l.Waiting)
	}
	if l.Dropped > 0 {
		text += fmt.Sprintf(", %s dropped, the last %s ago (%s)", l.DroppedText(), now.Sub(l.DroppedLast).Round(time.Second), l.DropReason)
	} else if l.AtLeast {
		text += ", at least 0 dropped (a connection may have lost some)"
	}
	if l.Refused != "" && l.Refused != fleet.TooManyGroups {
		text += ", off: " + l.Refused
	} else if l.Problem() != "" {
		text += "; " + l.Problem()
	}
	return text
}

// copyText describes how a mirror or a source keeps up with its origin.
func copyText(c *admin.Copy) string {
	text := fmt.Sprintf("of %s, copied through %d, %d behind", c.Origin, c.Through, c.Lag)
	if c.Skipped > 0 {
		text += fmt.Sprintf(", %d rejected or duplicate", c.Skipped)
	}
	if c.Missed > 0 {
		text += fmt.Sprintf(", %d removed there before they were copied", c.Missed)
	}
	if c.Unseen > 0 {
		text += fmt.Sprintf(", up to %d missed", c.Unseen)
	}
	if c.Error != "" {
		text += ", failing: " + c.Error
	}
	return text
}

// TransportText names the transport of a link. A reason begins with that name, and says more.
func TransportText(name, reason string) string { return cmp.Or(reason, strings.ToUpper(name)) }

// ShortLabel returns an export's label for a column. Of a long list of subjects it keeps the first.
func ShortLabel(label string) string {
	const widest = 60
	if first, _, isList := strings.Cut(label, " "); isList && len(label) > widest {
		return first + " ..."
	}
	return label
}
