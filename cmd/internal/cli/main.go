// Package cli is the command line of both programs: the flags, which match those of nats-server,
// and the commands that edge and hub share. Without a subcommand it calls [node.Serve].
package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"petiole/cmd/internal/heap"
	"petiole/internal/base/escape"
	"petiole/internal/config"
	"petiole/node"
	"petiole/node/ops/storagetool"
)

// Program describes the command line of edge or hub.
type Program struct {
	Server node.Program // what the command runs when it has no subcommand
	Short  string       // the one-line description in the help
	Long   string       // the text of --help-all
	Brief  string       // the text of --help: the commands by purpose, on one screen

	// Commands adds the subcommands that only this program has. It may be nil.
	Commands func(root *cobra.Command, f *Flags)
	// Complete adds to a configuration what neither its file nor the flags hold. It may be nil.
	Complete func(*cobra.Command, *config.Config)
	// Served gets the result of the server, also if that could not start, and may replace it. It may be nil.
	Served func(error) error
	// Backup, if set, backs up a stopped store, which this version may be too old to verify.
	Backup func(ctx context.Context, to string, o storagetool.BackupOptions) (*storagetool.Manifest, error)

	supervisor *node.Supervisor // set when the program runs as a Windows service
}

// Main runs the program with the process's arguments, and exits with its code.
func Main(p Program) {
	os.Exit(Run(p, os.Args[1:], os.Stdout, os.Stderr))
}

// Run runs the program with args and returns its exit code.
func Run(p Program, args []string, stdout, stderr io.Writer) int {
	name := node.CommandName(p.Server.Program)
	stderr = node.AdviceWriter{Writer: stderr}
	help := name // the command whose --help a usage error points to
	args, err := Args(args)
	if err == nil {
		root := Command(p)
		root.SetArgs(args)
		root.SetOut(stdout)
		root.SetErr(stderr)
		var ran *cobra.Command
		if ran, err = root.ExecuteContextC(context.Background()); ran != nil {
			help = ran.CommandPath()
		}
	}
	if err == nil {
		return node.ExitOK
	}
	for _, line := range node.ErrorLines(err) {
		if line != "" { // an empty message means that the command has already printed the problem
			fmt.Fprintf(stderr, "%s: %s\n", name, escape.Line(line))
		}
	}
	if node.ExitCode(err) == node.ExitUsage {
		fmt.Fprintf(stderr, "%s: see %s --help\n", name, help)
	}
	return node.ExitCode(err)
}

// Command returns the program's root command. Without a subcommand, it runs the server.
func Command(p Program) *cobra.Command {
	f := &Flags{program: p}
	root := &cobra.Command{
		Use:           node.CommandName(p.Server.Program),
		Short:         p.Short,
		Long:          p.Long,
		SilenceErrors: true,
		SilenceUsage:  true,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				return node.Exit(node.ExitUsage, fmt.Errorf("unknown command %q%s", args[0], suggest(cmd, args[0])))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, _ []string) error {
			if f.version {
				fmt.Fprintln(cmd.OutOrStdout(), VersionLine(node.CommandName(p.Server.Program)))
				return nil
			}
			if f.Signal != "" {
				return f.sendSignal(cmd)
			}
			if p.Served != nil {
				return p.Served(serve(cmd, f))
			}
			return serve(cmd, f)
		},
	}
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		if cmd.HasParent() && cmd.Parent().Name() != "storage" { // storage commands print stored data, so their output must not have "petiole-" added to command names
			cmd.SetOut(node.AdviceWriter{Writer: cmd.OutOrStdout()})
		}
		given := cmd.Flags().Changed
		if cmd != root && !given("config") && !given("store_dir") && !given("socket") {
			f.Config = installedConfig(p.Server.Program)
		}
	}
	root.SetFlagErrorFunc(func(_ *cobra.Command, err error) error { return node.Exit(node.ExitUsage, err) })

	shared := root.PersistentFlags()
	shared.VarP(configFlag{f}, "config", "c", "configuration `file`")
	shared.StringVar(&f.StoreDir, "store_dir", "", "store `directory` of JetStream (-sd)")
	shared.StringVar(&f.Socket, "socket", "", "`path` of the running program's admin socket, for commands such as status (default: in the store directory)")
	shared.SortFlags = false

	own := root.Flags()
	own.SortFlags = false
	own.StringVarP(&f.Addr, "addr", "a", "", "`address` to listen on (--net); by default 127.0.0.1, or with a login 0.0.0.0")
	own.IntVarP(&f.Port, "port", "p", config.DefaultPort, "`port` to listen on, -1 for one the system chooses")
	own.StringVarP(&f.Name, "name", "n", "", "server `name`")
	own.BoolVar(&f.JS, "jetstream", false, "turn JetStream on (-js)")
	own.BoolVarP(&f.Debug, "debug", "D", false, "log debug messages")
	own.BoolVarP(&f.Trace, "trace", "V", false, "log the protocol (-DV: both)")
	own.BoolVarP(&f.LogTime, "logtime", "T", true, "start log lines with a timestamp")
	own.BoolVar(&f.LogUTC, "logtime_utc", false, "use UTC for log timestamps")
	own.StringVarP(&f.Log, "log", "l", "", "log `file`")
	own.StringVarP(&f.PID, "pid", "P", "", "`file` to write the process id to")
	own.StringVar(&f.PortsDir, "ports_file_dir", "", "`directory` for a file that lists the ports")
	own.Int64Var(&f.LogLimit, "log_size_limit", 0, "rotate the log when it reaches this many `bytes`")
	own.StringVar(&f.Signal, "signal", "", "send a running program a `signal` and exit (-sl): ldm, stop, quit, term, reopen, reload; =PID or =PIDFILE names the process")
	own.StringVar(&f.Advert, "client_advertise", "", "`host:port` to advertise to clients")
	own.IntVarP(&f.HTTP, "http_port", "m", 0, "`port` for monitoring over HTTP, -1 for one the system chooses")
	own.IntVar(&f.HTTPS, "https_port", 0, "`port` for monitoring over HTTPS (-ms)")
	own.BoolVar(&f.TLS, "tls", false, "require TLS for clients")
	own.BoolVar(&f.TLSFiles.Verify, "tlsverify", false, "require TLS and client certificates")
	own.StringVar(&f.TLSFiles.CertFile, "tlscert", "", "PEM `file` with the server's certificate")
	own.StringVar(&f.TLSFiles.KeyFile, "tlskey", "", "PEM `file` with the server's private key")
	own.StringVar(&f.TLSFiles.CAFile, "tlscacert", "", "PEM `file` with the certificate authority that verifies clients")
	own.StringVar(&f.User, "user", "", "`user` that clients log in as")
	own.StringVar(&f.Pass, "pass", "", "`password` of that user")
	own.StringVar(&f.Token, "auth", "", "`token` that clients log in with")
	f.addClusterFlags(root)
	own.BoolVarP(&f.Test, "test", "t", false, "check the configuration and exit")
	own.BoolVarP(&f.version, "version", "v", false, "print the version and exit")
	own.BoolP("help", "h", false, "print a short help")
	shortenHelp(root, func() string { return prefixHelp(p.Brief, p.Server.Program) })

	for _, name := range []string{"log", "pid", "tlscert", "tlskey", "tlscacert"} {
		_ = own.SetAnnotation(name, cobra.BashCompFilenameExt, nil) // the shell completes file names
	}
	_ = root.RegisterFlagCompletionFunc("signal", cobra.FixedCompletions([]string{"ldm", "quit", "reload", "reopen", "stop", "term"}, cobra.ShellCompDirectiveNoFileComp))
	_ = root.RegisterFlagCompletionFunc("store_dir", dirs)
	_ = root.RegisterFlagCompletionFunc("ports_file_dir", dirs)

	root.AddCommand(statusCommand(f), ackCommand(f), whyCommand(f), mqttCommand(f), storageCommand(f), checkCommand(f), reloadCommand(f))
	root.AddCommand(serviceCommands(f)...)
	if p.Commands != nil {
		p.Commands(root, f)
	}
	root.InitDefaultCompletionCmd() // add the completion command now, so that the loop below treats it like the other commands
	for _, c := range allCommands(root) {
		c.Long = prefixHelp(c.Long, p.Server.Program)
		if c.Name() == "completion" {
			c.RunE = func(cmd *cobra.Command, _ []string) error { return NeedsCommand(cmd) }
			c.Args = nil
		}
		c.SuggestionsMinimumDistance = 2
		if c != root && c.Args == nil {
			c.Args = func(cmd *cobra.Command, args []string) error {
				if len(args) > 0 {
					if cmd.HasSubCommands() {
						return node.Exit(node.ExitUsage, fmt.Errorf("unknown command %q of %s%s", args[0], cmd.CommandPath(), suggest(cmd, args[0])))
					}
					return node.Exit(node.ExitUsage, fmt.Errorf("%s takes no argument %q%s", cmd.CommandPath(), args[0], suggest(cmd, args[0])))
				}
				return nil
			}
		}
	}
	return root
}

// NeedsCommand returns the usage error for a command that was run without one of its subcommands.
func NeedsCommand(c *cobra.Command) error {
	var names []string
	for _, sub := range c.Commands() {
		if sub.IsAvailableCommand() {
			names = append(names, sub.Name())
		}
	}
	return node.Exit(node.ExitUsage, fmt.Errorf("%s needs a command: %s", c.CommandPath(), strings.Join(names, ", ")))
}

// dirs makes the shell complete directory names.
func dirs(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveFilterDirs
}

func allCommands(c *cobra.Command) []*cobra.Command {
	all := []*cobra.Command{c}
	for _, sub := range c.Commands() {
		all = append(all, allCommands(sub)...)
	}
	return all
}

// serve implements the root command. It runs the server until a stop signal or a storage failure.
func serve(cmd *cobra.Command, f *Flags) error {
	if f.Test {
		return f.check(cmd)
	}
	cfg, err := f.Load(cmd)
	if err != nil {
		return err
	}
	f.started = cfg
	load := func() (*config.Config, error) {
		next, err := f.Load(cmd)
		if err == nil && f.Config == "" && next.Uplink == nil {
			return nil, node.ErrNoFile
		}
		return next, err
	}
	heap.Relax()
	return node.Serve(f.program.Server, cfg, node.ServeOptions{Load: load, Stderr: cmd.ErrOrStderr(), Supervisor: f.program.supervisor})
}

// VersionLine is what --version prints.
func VersionLine(program string) string {
	line := fmt.Sprintf("%s: v%s (%s %s/%s", program, node.Version, runtime.Version(), runtime.GOOS, runtime.GOARCH)
	if c := node.Commit(); c != "" {
		line += ", " + c
	}
	return line + ")"
}
