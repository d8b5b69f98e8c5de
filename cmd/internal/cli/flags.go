package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"petiole/internal/config"
	"petiole/node"
)

// Flags holds the values of the root command's flags, which are those of nats-server.
type Flags struct {
	program Program

	Config   string
	Addr     string
	Port     int
	Name     string
	JS       bool
	StoreDir string
	Debug    bool
	Trace    bool
	LogTime  bool
	LogUTC   bool
	Log      string
	PID      string
	User     string
	Pass     string
	Token    string
	Test     bool
	Socket   string
	Signal   string
	PortsDir string
	LogLimit int64
	Advert   string
	HTTP     int
	HTTPS    int
	TLS      bool
	TLSFiles config.TLS // the certificate, key and CA files, and Verify
	version  bool

	replaced string // the file of an earlier -c, which the last one replaces

	started *config.Config // the configuration with which this process serves; nil in other commands

	// Remote, if set, takes the commands of [Flags.Do] in place of the admin socket.
	Remote func(ctx context.Context, name string, request, answer any) error
}

// configFlag is the value of -c. It notices a second one.
type configFlag struct{ *Flags }

func (f configFlag) String() string { return f.Config }
func (configFlag) Type() string     { return "string" }

func (f configFlag) Set(path string) error {
	if f.Config != "" && node.FullPath(f.Config) != node.FullPath(path) {
		f.replaced = f.Config
	}
	f.Config = path
	return nil
}

// kind returns which program the flags belong to.
func (f *Flags) kind() config.Program { return f.program.Server.Program }

// Load reads the configuration file, if one is named, and applies the given flags. As with
// nats-server, flags override the file. Load then calls [Program.Complete].
func (f *Flags) Load(cmd *cobra.Command) (*config.Config, error) {
	cfg, err := f.Read(cmd)
	if err != nil {
		return cfg, err
	}
	if f.program.Complete != nil {
		f.program.Complete(cmd, cfg)
	}
	// The removal of the last export, for example, turns JetStream off without a word in the file.
	chosen := cfg.At("jetstream").Line > 0 || cmd.Flags().Changed("jetstream")
	if p := cfg.At("store_dir"); p.Line > 0 && !cfg.JetStream.Enabled && !chosen {
		p.What, p.Remedy = "JetStream is off, so no stream in this directory is served or exported", "add `jetstream: true`"
		cfg.Warnings = append(cfg.Warnings, p)
	}
	return cfg, nil
}

// Read is like Load, but does not call [Program.Complete].
func (f *Flags) Read(cmd *cobra.Command) (*config.Config, error) {
	if f.Config == "" {
		if cmd.Flags().Changed("config") { // an empty -c is probably an unset shell variable; running without the file would admit clients without authentication
			return nil, node.Exit(node.ExitUsage, errors.New("-c needs a file; leave it out if there is none"))
		}
		cfg := config.Default()
		if err := f.applyFlags(cmd, cfg); err != nil {
			return nil, err
		}
		return cfg, cfg.CheckCluster()
	}
	var wrong error
	source := cmp.Or(f.started, &config.Config{Path: f.Config})
	cfg, err := source.Reload(f.kind(), func(c *config.Config) { wrong = f.applyFlags(cmd, c) })
	if err := cmp.Or(wrong, err); err != nil {
		return nil, err
	}
	return cfg, nil
}

// applyFlags overrides cfg with the flags that were given.
func (f *Flags) applyFlags(cmd *cobra.Command, cfg *config.Config) error {
	given := cmd.Flags().Changed
	if f.replaced != "" {
		cfg.Warnings = append(cfg.Warnings, &config.Problem{
			Key: "-c", What: "only the last one counts, so " + f.replaced + " and its logins are not read", Remedy: "give one file that has an `include` of the other",
		})
	}
	if given("store_dir") {
		if f.StoreDir == "" {
			return node.Exit(node.ExitUsage, errors.New("-sd needs a directory"))
		}
		cfg.JetStream.StoreDir = f.StoreDir
	}
	if given("socket") {
		cfg.AdminSocket = f.Socket
	}
	cfg.Host = cmp.Or(f.Addr, cfg.Host)
	if given("port") {
		if f.Port < -1 || f.Port == 0 || f.Port > 65535 {
			return node.Exit(node.ExitUsage, fmt.Errorf("-p %d: accepted: 1 to 65535, or -1 for one the system chooses", f.Port))
		}
		cfg.Port = f.Port
	}
	if given("name") {
		if f.Name == "" || strings.ContainsAny(f.Name, " \t\r\n") {
			return node.Exit(node.ExitUsage, fmt.Errorf("-n %q: accepted: a name without blanks", f.Name))
		}
		cfg.ServerName = f.Name
	}
	if given("jetstream") {
		cfg.JetStream.Enabled = f.JS
	}
	if given("debug") {
		cfg.Log.Debug = f.Debug
	}
	if given("trace") {
		cfg.Log.Trace = f.Trace
	}
	if given("logtime") {
		cfg.Log.Time = f.LogTime
	}
	if given("logtime_utc") {
		cfg.Log.UTC = f.LogUTC
	}
	if given("log") {
		cfg.Log.File = f.Log
	}
	if given("pid") {
		cfg.PIDFile = f.PID
	}
	if given("ports_file_dir") {
		cfg.PortsDir = f.PortsDir
	}
	if given("log_size_limit") {
		if f.LogLimit < 0 {
			return node.Exit(node.ExitUsage, fmt.Errorf("--log_size_limit %d: accepted: bytes, or 0 for no limit", f.LogLimit))
		}
		cfg.Log.SizeLimit = f.LogLimit
	}
	if given("client_advertise") {
		cfg.ClientAdvertise = f.Advert
	}
	if (f.TLS || f.TLSFiles.Verify) && (f.TLSFiles.CertFile == "" || f.TLSFiles.KeyFile == "") {
		return node.Exit(node.ExitUsage, errors.New("--tls and --tlsverify need a certificate and its key: name two PEM files with --tlscert and --tlskey"))
	}
	if f.TLS || f.TLSFiles.Verify || given("tlscert") || given("tlskey") || given("tlscacert") {
		t := f.TLSFiles
		t.Timeout = config.DefaultTLSTimeout
		if err := config.LoadTLS(&t); err != nil {
			return node.Exit(node.ExitUsage, fmt.Errorf("--tls: %w", err))
		}
		warnOfReplacedTLS(cfg, &t)
		cfg.TLS = &t
	}
	if given("http_port") || given("https_port") {
		if err := f.listenHTTP(cfg); err != nil {
			return node.Exit(node.ExitUsage, err)
		}
	}
	if given("user") || given("pass") {
		if f.User == "" || f.Pass == "" {
			return node.Exit(node.ExitUsage, errors.New("--user and --pass are needed together"))
		}
		cfg.ReplaceLogins("--user", config.Authorization{User: f.User, Password: f.Pass})
	}
	if given("auth") {
		if f.Token == "" { // probably an unset shell variable; an empty token would admit every client
			return node.Exit(node.ExitUsage, errors.New("--auth needs a token; leave it out to run without authentication"))
		}
		if given("user") {
			cfg.Warnings = append(cfg.Warnings, &config.Problem{Key: "--user", What: "has no effect beside --auth", Remedy: "keep one of them"})
		}
		cfg.ReplaceLogins("--auth", config.Authorization{Token: f.Token})
	}
	if given("store_dir") && !cfg.JetStream.Enabled {
		cfg.Warnings = append(cfg.Warnings, UnusedStoreDir)
	}
	return node.Exit(node.ExitUsage, f.applyClusterFlags(cmd, cfg))
}

// warnOfReplacedTLS warns if the flags' TLS, t, checks less of a client's certificate than that of the file.
func warnOfReplacedTLS(cfg *config.Config, t *config.TLS) {
	var lost string
	switch file := cfg.TLS; {
	case file == nil:
		return
	case file.Map:
		lost = "verify_and_map"
	case file.Verify && !t.Verify:
		lost = "verify"
	case len(file.Pinned) > 0:
		lost = "pinned_certs"
	default:
		return
	}
	cfg.Warnings = append(cfg.Warnings, &config.Problem{
		Key: "--tlscert", What: "replaces the file's whole `tls` block, so its `" + lost + "` does not apply", Remedy: "leave the flags out, and name the certificate in that block", Serious: true,
	})
}

// listenHTTP applies -m and -ms to cfg.
func (f *Flags) listenHTTP(cfg *config.Config) error {
	for name, port := range map[string]int{"http_port": f.HTTP, "https_port": f.HTTPS} {
		if port < -1 || port > 65535 {
			return fmt.Errorf("--%s %d: accepted: 1 to 65535, -1 for one the system chooses, or 0 for none", name, port)
		}
	}
	switch {
	case f.HTTP != 0 && f.HTTPS != 0:
		return errors.New("--http_port and --https_port exclude each other: keep one of them")
	case f.HTTPS != 0 && cfg.TLS == nil:
		return errors.New("--https_port needs a certificate and its key: name two PEM files with --tlscert and --tlskey, or use --http_port")
	}
	if f.HTTP != 0 && cfg.HTTP.TLSPort != 0 {
		cfg.Warnings = append(cfg.Warnings, &config.Problem{
			Key: "-m", What: "replaces the file's `https`, so the page and its passwords are not encrypted", Remedy: "leave the flag out, or use -ms", Serious: true,
		})
	}
	cfg.HTTP.DefaultPort = 0 // -m 0 turns it off too
	cfg.HTTP.Port, cfg.HTTP.TLSPort = f.HTTP, f.HTTPS
	return nil
}

// UnusedStoreDir is the warning for -sd without JetStream.
var UnusedStoreDir = &config.Problem{Key: "-sd", What: "has no effect, because JetStream is off", Remedy: "turn it on with -js"}
