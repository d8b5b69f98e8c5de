package cli

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"petiole/internal/app"
	"petiole/internal/ops/admin"
)

// checkStatus prints the problems in a status. The returned error carries the exit code.
func checkStatus(out io.Writer, st *admin.Status, asJSON bool) error {
	list := listTroubles(st)
	code := app.ExitOK
	for _, t := range list {
		if t.Severe {
			code = app.ExitNotWell
		} else if code == app.ExitOK {
			code = app.ExitFailure
		}
	}
	switch {
	case asJSON:
		if err := WriteJSON(out, list); err != nil {
			return err
		}
	case len(list) == 0:
		fmt.Fprintf(out, "%s is well\n", st.Program)
	}
	if !asJSON {
		for _, t := range list {
			fmt.Fprintln(out, t.Text)
		}
	}
	if code == app.ExitOK {
		return nil
	}
	return app.Exit(code, errors.New("")) // the problems have already been printed
}

// listTroubles returns the problems in a status, severe ones first.
func listTroubles(st *admin.Status) []admin.Trouble {
	list, others := []admin.Trouble{}, []admin.Trouble{}
	severe := func(format string, args ...any) {
		list = append(list, admin.Trouble{Severe: true, Text: fmt.Sprintf(format, args...)})
	}
	other := func(format string, args ...any) {
		others = append(others, admin.Trouble{Text: fmt.Sprintf(format, args...)})
	}
	if l := st.LeafNodes; l != nil {
		for _, x := range l.Excluded {
			other("leaf node %s", excludedText(x))
		}
		for i := range l.Remotes {
			if !l.Remotes[i].Connected {
				other("remote %s", remoteText(&l.Remotes[i]))
			}
		}
	}
	if m := st.MQTT; m != nil && m.Held > 0 {
		other("%s; `status` names the last refusal", heldText(m))
	}
	for _, text := range unknownImports(st) {
		other("%s", text)
	}
	if m := st.MQTT; m != nil && m.Loss != nil {
		if advice := m.Loss.Advice(m.Loss.Last); !slices.ContainsFunc(st.Attention, func(a admin.Attention) bool { return a.Advice == advice }) {
			other("mqtt: %s", advice)
		}
	}
	if js := st.JetStream; js != nil {
		if js.Log.Stalled > 0 {
			severe("the disk does not answer, for %s so far (%s): nothing is acknowledged until it does", js.Log.Stalled.Round(time.Second), js.Log.Waiting)
		}
		if js.Space.Full {
			severe("the disk is full, messages are refused until there is room: %s", js.Space.Reason)
		}
		if js.Limit != "" {
			severe("messages are refused, because streams have reached their limit: raise %s, or delete or purge streams", js.Limit)
		}
		for i := range js.Streams {
			for _, c := range js.Streams[i].Copies {
				if c.Error != "" {
					other("stream %s does not copy %s: %s", js.Streams[i].Label(), c.Origin, c.Error)
				}
			}
			switch s := &js.Streams[i]; s.State {
			case "":
			case "resting":
				other("stream %s rests: %s", s.Label(), s.Reason)
			default:
				severe("stream %s is out of service: %s", s.Label(), s.Reason)
			}
		}
	}
	if st.Edges != nil && st.Edges.Down != "" {
		severe("%s", st.Edges.Down)
	}
	for _, t := range clusterTroubles(st) {
		if t.Severe {
			list = append(list, t)
		} else {
			others = append(others, t)
		}
	}
	if st.Refused != nil {
		for _, reason := range st.Refused.Reasons {
			other("the previous configuration is in force, because the reload failed: %s", reason)
		}
	}
	for _, text := range st.NameConflicts {
		other("%s", text)
	}
	for _, advice := range st.HubAdvice {
		other("hub: %s", advice)
	}
	for _, a := range st.Attention {
		if a.Stream != "" {
			other("stream %s: %s", a.Stream, a.Advice)
		} else if !a.Shared {
			other("edge %s: %s", a.Edge, a.Advice)
		}
	}
	return append(list, others...)
}
