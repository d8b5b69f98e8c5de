package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/escape"
	"petiole/internal/nats/access/accounts"
	"petiole/node/ops/admin"
)

// writeCluster prints the cluster's part of a status, as tables for a tabwriter.
func writeCluster(w io.Writer, st *admin.Status) {
	if st.Cluster != nil {
		writeNodes(w, st)
	}
	if r := st.Replication; r != nil && r.Founded {
		fmt.Fprintln(w, "\nSTREAM\tLEADER\tINDEX\tREPLICAS")
		writeGroup(w, &r.Meta)
		for i := range r.Streams {
			writeGroup(w, &r.Streams[i])
		}
		if n := r.Log.ArchiveBytes; n > 0 {
			fmt.Fprintf(w, "\nThis node keeps %s on disk for replicas that are behind.\n", Bytes(uint64(n)))
		}
		writeMoves(w, r.Moves)
	}
	if g := st.Gateways; g != nil && len(g.Outbound) > 0 {
		fmt.Fprintln(w, "\nGATEWAY\tSENT\tDROPPED\tCONNECTION")
		for _, c := range g.Outbound {
			fmt.Fprintf(w, "%s\t%d (%s)\t%d\tnode %s at %s\n", c.Cluster, c.OutMsgs, Bytes(c.OutBytes), c.Dropped, c.Node, connectionText(c.Addr, c.Since, c.RTT))
		}
	}
}

func writeMoves(w io.Writer, moves []admin.Move) {
	if len(moves) > 0 {
		fmt.Fprintln(w)
	}
	for _, m := range moves {
		stage := m.Stage
		if stage == admin.MoveCopying {
			stage += ", " + bytesOf(m.Copied, m.Bytes)
		}
		fmt.Fprintln(w, escape.Line(fmt.Sprintf("%s moves from %s to %s: %s", accounts.Label(m.Account, m.Name), m.From, m.To, stage)))
	}
}

// bytesOf describes the progress of a copy.
func bytesOf(done, all uint64) string {
	total := Bytes(all)
	return strings.TrimSuffix(Bytes(done), total[strings.IndexByte(total, ' '):]) + " of " + total
}

// writeNodes prints the members and the connected nodes. Nodes without JetStream are not members.
func writeNodes(w io.Writer, st *admin.Status) {
	connections := map[string]string{st.ServerName: "this node"}
	for _, n := range st.Cluster.Nodes {
		connections[n.Name] = connectionText(n.Addr, n.Since, n.RTT) + ", version " + n.Version
		if n.Dropped > 0 {
			connections[n.Name] += fmt.Sprintf(", %d dropped", n.Dropped)
		}
		if n.Leaving {
			connections[n.Name] += ", stopping"
		}
	}
	members := make(map[string]admin.Member)
	if st.Replication != nil {
		for _, m := range st.Replication.Members {
			members[m.Name] = m
			connections[m.Name] = cmp.Or(connections[m.Name], "not connected")
			if m.Draining {
				connections[m.Name] += ", draining"
			}
		}
	}
	fmt.Fprintln(w, "\nNODE\tSTREAMS\tLEADS\tTAGS\tCONNECTION")
	for _, name := range slices.Sorted(maps.Keys(connections)) {
		if m, ok := members[name]; ok {
			fmt.Fprintf(w, "%s\t%d\t%d\t%s\t%s\n", name, m.Replicas, m.Leads, cmp.Or(strings.Join(m.Tags, ","), "-"), connections[name])
		} else {
			fmt.Fprintf(w, "%s\t-\t-\t-\t%s\n", name, connections[name])
		}
	}
}

func connectionText(addr string, since time.Time, rtt time.Duration) string {
	return fmt.Sprintf("%s for %s, round trip %s", addr, time.Since(since).Round(time.Second), rtt.Round(10*time.Microsecond))
}

func writeGroup(w io.Writer, g *admin.Group) {
	var replicas []string
	for _, r := range g.Replicas {
		text := r.Node + " " + string(r.State)
		if r.CopyBytes > 0 {
			text += " (copying, " + bytesOf(r.Copied, r.CopyBytes) + ")"
		} else if r.Lag > 0 && r.Index > 0 { // Index is 0 if a new leader has not heard from the replica yet, so the lag means nothing
			text += fmt.Sprintf(" (lag %d)", r.Lag)
		}
		if r.Learner {
			text += " (no vote)"
		}
		replicas = append(replicas, text)
	}
	if len(g.Replicas) < g.Wanted {
		replicas = append(replicas, fmt.Sprintf("%d missing", g.Wanted-len(g.Replicas)))
	}
	index := "-" // the dash remains if the stream is not replicated, or if no replica answers
	if g.Commit > 0 {
		index = fmt.Sprint(g.Commit)
	}
	fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", g.Label(), cmp.Or(g.Leader, "none"), index, strings.Join(replicas, ", "))
}
