package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"petiole/internal/fleet"
	"petiole/internal/nats/broker"
	"petiole/node"
	"petiole/node/ops/admin"
)

// mqttCommand returns the commands for MQTT sessions.
func mqttCommand(f *Flags) *cobra.Command {
	var (
		q      admin.SessionRequest
		asJSON bool
	)
	sessions := &cobra.Command{
		Use:   "sessions",
		Short: "List the persistent sessions, the longest queue first",
		Args: func(cmd *cobra.Command, args []string) error {
			return node.Exit(node.ExitUsage, cobra.NoArgs(cmd, args))
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			var list []admin.Session
			if err := f.Do(cmd, admin.SessionsCommand, q, &list); err != nil {
				return err
			}
			if asJSON {
				return WriteJSON(cmd.OutOrStdout(), list)
			}
			return writeSessions(cmd.OutOrStdout(), list)
		},
	}
	sessions.PersistentFlags().StringVar(&q.Account, "account", "", "the `account` of the sessions (default: all for the list, $G for rm)")
	sessions.Flags().BoolVar(&asJSON, "json", false, "print JSON")
	sessions.AddCommand(&cobra.Command{
		Use:   "rm CLIENT_ID",
		Short: "Remove a session with its queued messages, and disconnect its client",
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) != 1 {
				return node.Exit(node.ExitUsage, fmt.Errorf("name one client ID: %s CLIENT_ID", cmd.CommandPath()))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			q.ClientID = args[0]
			if err := f.Do(cmd, admin.RemoveSessionCommand, q, &struct{}{}); err != nil {
				return err
			}
			_, err := fmt.Fprintf(cmd.OutOrStdout(), "session %q is removed\n", q.ClientID)
			return err
		},
	})
	c := &cobra.Command{
		Use:   "mqtt",
		Short: "List and remove MQTT sessions",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return node.Exit(node.ExitUsage, fmt.Errorf("%s needs a command: sessions, or sessions rm", cmd.CommandPath()))
		},
	}
	c.AddCommand(sessions)
	return c
}

func writeSessions(out io.Writer, list []admin.Session) error {
	if len(list) == 0 {
		_, err := fmt.Fprintln(out, "no persistent sessions")
		return err
	}
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "CLIENT ID\tACCOUNT\tUSER\tSUBSCRIPTIONS\tQUEUED\tIN FLIGHT\tSTATE")
	for _, s := range list {
		fmt.Fprintf(w, "%s\t%s\t%s\t%d\t%d\t%d\t%s\n",
			s.ClientID, cmp.Or(s.Account, broker.GlobalAccount), cmp.Or(s.User, "-"), s.Subscriptions, s.Queued, s.InFlight, sessionState(&s))
	}
	return w.Flush()
}

func sessionState(s *admin.Session) string {
	switch {
	case s.Connected:
		return "connected"
	case s.ExpiresIn > 0:
		return "offline, expires in " + s.ExpiresIn.Round(time.Second).String()
	}
	return "offline"
}

func bridgeState(b *fleet.Bridge) string {
	state := "not connected"
	if b.Connected {
		state = "connected"
	}
	text := fmt.Sprintf("%s to %s: %s, %d waiting", b.Name, b.URL, state, b.Waiting)
	if b.Version != "" {
		text += ", MQTT " + b.Version
	}
	if !b.Standby {
		text += fmt.Sprintf(", %d sent, %d received", b.Sent, b.Received)
	} else if b.Node != "" {
		text += ", on node " + b.Node
	}
	if len(b.UnseenFields) > 0 {
		text += "; no message has had " + strings.Join(b.UnseenFields, ", ") + " of `fields`"
	}
	if b.Error != "" {
		text += ": " + b.Error
	}
	return text
}

// writeMQTT prints the rows of a status about MQTT.
func writeMQTT(row func(name, format string, args ...any), m *admin.MQTT, inCluster bool) {
	sessions := count(uint64(m.Sessions), "persistent session")
	if inCluster {
		row("mqtt", "%s, %d connected; this node leads %s with %d queued, and stores %d retained", m.URL, m.Connections, sessions, m.Queued, m.Retained)
		if all := m.Cluster; all != nil {
			row("", "the cluster has %s with %d queued; `mqtt sessions` lists them", count(uint64(all.Sessions), "persistent session"), all.Queued)
		} else {
			row("", "the cluster's sessions cannot be counted, because a leader of $MQTT_msgs does not answer")
		}
	} else {
		row("mqtt", "%s, %d connected, %s, %d queued, %d retained", m.URL, m.Connections, sessions, m.Queued, m.Retained)
	}
	for _, s := range m.Longest {
		row("mqtt queue", "%s for %s, %s", count(uint64(s.Queued), "message"), clientLabel(s.Account, s.ClientID), sessionState(&s))
	}
	for i := range m.Bridges {
		row("mqtt bridge", "%s", bridgeState(&m.Bridges[i]))
	}
	var drops []string
	for _, cause := range slices.Sorted(maps.Keys(m.Dropped)) {
		if n := m.Dropped[cause]; n > 0 {
			drops = append(drops, fmt.Sprintf("%d %s", n, strings.ReplaceAll(cause, "_", " ")))
		}
	}
	if len(drops) > 0 {
		row("mqtt drops", "%s", strings.Join(drops, ", "))
	}
	if l := m.Loss; l != nil {
		row("mqtt loss", "%s The last was %s ago", l.Advice(l.Last), time.Since(l.Last).Round(time.Second))
	}
	if m.Held > 0 {
		row("mqtt held", "%s", m.HeldText())
	}
	if r := m.LastRefusal; r != nil {
		by := ""
		if r.Stream != "" {
			by = ", by stream " + r.Stream
		}
		row("mqtt refusal", "%s ago, %s from %s%s: %s", time.Since(r.Time).Round(time.Second), r.Subject, clientLabel(r.Account, r.ClientID), by, r.Reason)
	}
}

func clientLabel(account, clientID string) string {
	if account == "" {
		return clientID
	}
	return clientID + " in account " + account
}
