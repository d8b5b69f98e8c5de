package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"petiole/hub"
	"petiole/hub/fleet/commands/planning"
	"petiole/hub/fleet/fleetfile"
	"petiole/hub/fleet/registry"
	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/internal/fleet/invite"
	"petiole/internal/fleet/plan"
	"petiole/node"
)

// The files that `hub init` writes.
const (
	hubFileName   = "hub.conf"
	fleetFileName = "fleet.conf"
)

// firstConfig names no store, so that later commands find the hub without a flag.
const firstConfig = `server_name: hub

# NATS clients and the status page need no login, so only this machine reaches them.
listen: "127.0.0.1:4223"
http_default: "127.0.0.1:8223"

# Invited edges connect here, over UDP or TCP.
edges { listen: "0.0.0.0:7423" }

# A sink writes a stream into a PostgreSQL table of the same name, which it creates.
`

// setup is what `hub init` is asked for.
type setup struct {
	exports  exportFlag
	postgres string
}

// initCommand returns `hub init`.
func initCommand() *cobra.Command {
	var s setup
	c := &cobra.Command{
		Use:   "init",
		Short: "Write a first configuration and fleet file",
		Long: `Write hub.conf and fleet.conf into the current directory, and print the next commands.
If either file exists, nothing is written.

  hub init --export 'pos.>=SALES'    every edge sends pos.> to the hub's stream SALES
  hub init --export 'pos.>=SALES' --postgres postgres://USER@localhost/shop

With --postgres, each message also becomes a row in PostgreSQL, here in the table sales.
The database must exist, and the hub creates the table.`,
		RunE: func(cmd *cobra.Command, _ []string) error { return s.run(cmd) },
	}
	c.Flags().Var(&s.exports, "export", "`source=stream`: subjects, a stream or 'topic FILTER' that each edge sends to a stream of the hub; may be repeated (default: pos.>=SALES)")
	c.Flags().StringVar(&s.postgres, "postgres", "", "`URL` of a PostgreSQL database that gets a table for each stream")
	return c
}

func (s *setup) run(cmd *cobra.Command) error {
	perEdge := slices.ContainsFunc(s.exports, func(x plan.Export) bool { return plan.HasPlaceholder(x.To) })
	switch {
	case slices.ContainsFunc([]string{"config", "store_dir", "socket"}, cmd.Flags().Changed):
		return usage("init writes into the current directory, and names no store: leave out -c, -sd and --socket, and edit %s afterwards", hubFileName)
	case cmd.Flags().Changed("postgres") && s.postgres == "":
		return usage("--postgres is empty: give a URL such as postgres://USER@localhost/shop")
	case s.postgres != "" && perEdge:
		return usage("--postgres needs streams with fixed names: leave out {name} and {n}, because each row names its edge")
	case len(s.exports) == 0:
		s.exports = exportFlag{{Subjects: []string{"pos.>"}, To: "SALES"}}
	}
	if err := createFile(hubFileName, firstConfig+s.sinks()); err != nil {
		return err
	}
	if err := createFile(fleetFileName, s.fleet()); err != nil {
		return errors.Join(err, os.Remove(hubFileName))
	}
	warnings, err := checkFirstFiles(cmd.Context())
	if err != nil {
		return errors.Join(err, os.Remove(hubFileName), os.Remove(fleetFileName))
	}
	for _, w := range warnings {
		writeAdvice(cmd, []string{w.String()})
	}
	return s.writeNextSteps(cmd.OutOrStdout())
}

// sinks returns the list with a sink for each stream. Without a database, that is a comment.
func (s *setup) sinks() string {
	url := invite.Literal(cmp.Or(s.postgres, "postgres://USER@localhost/DATABASE"))
	lines := []string{"sinks: ["}
	for _, x := range s.exports {
		line := fmt.Sprintf("  { stream: %s, postgres: %s }", invite.Literal(x.To), url)
		if !slices.Contains(lines, line) {
			lines = append(lines, line)
		}
	}
	mark := ""
	if s.postgres == "" {
		mark = "# "
	}
	return mark + strings.Join(append(lines, "]"), "\n"+mark) + "\n"
}

// fleet returns a fleet file that gives the exports to all edges.
func (s *setup) fleet() string {
	all := registry.Group{Edges: []string{"*"}}
	for _, x := range s.exports {
		x.Prefix = "{name}"
		all.Exports = append(all.Exports, x)
	}
	return fleetfile.Format([]registry.Group{all}, 0)
}

// checkFirstFiles reads the new files as the hub will. Its error names the flag at fault.
func checkFirstFiles(ctx context.Context) (warnings []*config.Problem, _ error) {
	file, warnings, err := fleetfile.Read(fleetFileName)
	if err == nil {
		_, err = planning.CheckFile(ctx, file, false)
	}
	if err != nil {
		return nil, usage("nothing is written, because --export is not valid: %v", err)
	}
	cfg, err := config.Load(hubFileName, config.Hub)
	if err == nil {
		err = node.Check(hub.Program(), cfg)
	}
	if err != nil {
		return nil, usage("nothing is written, because --postgres is not valid: %v", err)
	}
	return append(warnings, cfg.Warnings...), nil
}

// createFile writes a new file that only its owner can read, because a URL may have a password.
func createFile(name, text string) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists, so nothing is written: edit that file, or move it away and repeat the command", name)
	}
	if err != nil {
		return fmt.Errorf("%w: run the command in a directory that you may write to", err)
	}
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}

const nextSteps = `wrote hub.conf and fleet.conf. Start the hub:
  %[1]s -c hub.conf &
Apply the fleet file, and invite an edge:
  %[1]s fleet apply fleet.conf
  %[1]s invite store-1
On the edge's machine, run the printed line, and start the edge:
  %[2]s join TOKEN
  %[2]s &
Publish there with any NATS client, on port 4222. See here what arrives:
  %[1]s tail %[3]s
Once messages arrive, limit each stream, or it fills the hub's disk:
  nats -s 127.0.0.1:4223 stream edit %[3]s --max-age %[4]s
`

const packagedNote = `The installed service reads /etc/petiole/hub.conf. To use it, start no second hub:
copy any sinks into that file, and run %s reload.
`

func (s *setup) writeNextSteps(out io.Writer) error {
	hubName := node.CommandName(config.Hub)
	text := fmt.Sprintf(nextSteps, hubName, node.CommandName(config.Edge), escape.ShellWord(s.exports[0].To), node.AdvisedAge)
	if node.IsPackaged() {
		text += fmt.Sprintf(packagedNote, hubName)
	}
	_, err := io.WriteString(out, text)
	return err
}
