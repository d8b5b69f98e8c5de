package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"petiole/internal/config"
	"petiole/node/ops/admin"
)

// ServeOptions configure [Serve].
type ServeOptions struct {
	Load       func() (*config.Config, error) // reads the configuration for a reload
	Stderr     io.Writer                      // receives the log unless a log file is configured
	Supervisor *Supervisor                    // nil: systemd, if the environment names its socket
}

// Serve runs a node as the main task of the process: it opens the log, handles signals and reports
// to the service manager. It returns after a stop signal or a storage failure.
func Serve(p Program, cfg *config.Config, o ServeOptions) error {
	log, err := newLogger(cfg.Log, o.Stderr)
	if err != nil {
		return err
	}
	settleHosts(cfg)
	logWarnings(log.Logger, cfg)
	relaxTimers() // do this early, because the call has to run on every thread, and would wait for a thread that is blocked on the disk
	// The signal handlers are never removed. Otherwise a signal that arrives while the program is
	// exiting for another reason would replace its exit code.
	signals := notifySignals(slices.Concat([]os.Signal{os.Interrupt, syscall.SIGTERM}, reopenSignals, reloadSignals, lameDuckSignals)...)
	// Ignore SIGXFSZ, so that a write beyond the file size limit returns an error that can be
	// reported.
	if len(ignoredSignals) > 0 { // without arguments, Ignore would ignore all signals
		signal.Ignore(ignoredSignals...)
	}

	p.ownsProcess = true
	n, err := Start(p, cfg, log.Logger)
	if err != nil {
		if cfg.Log.File != "" {
			log.Error("not started", "error", err)
		}
		return err
	}
	n.log = log
	n.SetLoader(o.Load)
	n.announce()
	n.supervisor = cmp.Or(o.Supervisor, systemdSupervisor())
	// The watchdog checks only that the broker is not deadlocked. A slow disk is no reason for a
	// restart.
	if err := n.supervisor.ready(func() { n.Broker.Stats() }); err != nil {
		log.Warn("cannot notify the service manager that the program is ready; it may kill the program", "error", err)
	}
	if n.hooks.Run != nil {
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		go n.hooks.Run(ctx)
	}
	return n.run(n.supervisor.mergeRequests(signals), o.Load)
}

// logWarnings logs what `check` prints about a valid configuration.
func logWarnings(log *slog.Logger, cfg *config.Config) {
	for _, w := range cfg.Warnings {
		log.Warn("configuration warning", "at", w.String())
	}
	for _, w := range ListenerWarnings(cfg) {
		log.Warn("a port is exposed", "warning", w)
	}
}

// notifySignals returns a channel that delivers the given kinds of signals. Each kind has its own
// buffer, so that a burst of one kind, such as reloads, cannot displace another, such as a stop.
// Signals of one kind are merged while one of them is pending.
func notifySignals(kinds ...os.Signal) <-chan os.Signal {
	all := make(chan os.Signal)
	for _, kind := range kinds {
		one := make(chan os.Signal, 1)
		signal.Notify(one, kind)
		go func() {
			for sig := range one {
				all <- sig
			}
		}()
	}
	return all
}

// run handles signals until the program has to exit, and returns the reason with its exit code.
// load rereads the configuration.
func (n *Node) run(signals <-chan os.Signal, load func() (*config.Config, error)) error {
	log := n.Log
	n.SetLoader(load)
	var duck chan error // receives the result of lame duck mode; nil until it starts
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	for {
		select {
		case err := <-n.Failed():
			return n.storageFailed(err)
		case <-n.Restarting():
			if duck == nil { // otherwise the operator wants the program to end
				return cmp.Or(n.stop(signals, "upgrade"), Exit(ExitRestart, errors.New("stopped for a change of version; the service manager starts it again")))
			}
		case err := <-duck:
			if err != nil {
				log.Warn("lame duck: disconnecting the remaining clients", "error", err)
			}
			return n.stop(signals, "clients are gone")
		case sig := <-signals:
			switch {
			case slices.Contains(reopenSignals, sig):
				if err := n.log.reopen(); err != nil {
					log.Error("cannot reopen the log file", "error", err)
				} else {
					log.Info("log file reopened")
				}
			case slices.Contains(reloadSignals, sig):
				_ = n.reload(load) // reload logs its errors
			case slices.Contains(lameDuckSignals, sig) && duck == nil:
				c := n.Config()
				log.Info("lame duck: no new clients are accepted", "clients", n.Broker.Stats().Connections, "grace", c.LameDuckGrace, "duration", c.LameDuck)
				duck = make(chan error, 1)
				n.leafs.StopListening()
				if m := n.monitor.Load(); m != nil {
					m.LameDuck()
				}
				go func() {
					n.handOver(ctx)
					duck <- n.Broker.LameDuck(ctx, c.LameDuck, c.LameDuckGrace)
				}()
			case slices.Contains(lameDuckSignals, sig):
			case sig == syscall.SIGTERM && duck != nil:
				// Ignore the signal. A service manager sends SIGTERM right after the hook that
				// started lame duck mode, and clients must still get their full time to leave.
				log.Info("lame duck: the program is already stopping", "signal", sig.String())
			default:
				return n.stop(signals, sig.String())
			}
		}
	}
}

// stop shuts the node down gracefully.
func (n *Node) stop(signals <-chan os.Signal, why string) error {
	n.Log.Info("stopping", "signal", why)
	n.supervisor.stopping()
	began := time.Now()
	go func() {
		// A second stop signal exits immediately. A signal within a second of the first is ignored,
		// because shells and service managers may send the same request twice.
		for sig := range signals {
			if (sig == os.Interrupt || sig == syscall.SIGTERM) && time.Since(began) > time.Second {
				n.Log.Warn("stopped at once; what was acknowledged is on disk", "signal", sig.String())
				os.Exit(ExitFailure)
			}
		}
	}()
	stopped := make(chan error, 1)
	go func() { stopped <- n.Stop() }()
	var err error
	select {
	case err = <-stopped:
		select {
		case failure := <-n.Failed():
			return n.storageFailed(failure)
		default:
		}
	case failure := <-n.Failed():
		return n.storageFailed(failure)
	}
	if err == nil {
		n.Log.Info("stopped", "took", time.Since(began).Round(100*time.Microsecond))
	}
	return err
}

// storageFailed returns the error with which the program exits after a storage failure. Nothing may
// be acknowledged any more, and nothing needs saving, because all acknowledged messages are on
// disk. The program exits at once, even during a graceful stop, so that a service manager can
// restart it.
func (n *Node) storageFailed(err error) error {
	err = fmt.Errorf("storage failed: %w; start again to recover from disk, and check the disk and the space on it (store directory %s)", err, n.Config().JetStream.StoreDir)
	if n.Config().Log.File != "" {
		n.Log.Error("stopping", "error", err)
	}
	return n.ended(Exit(ExitStorage, err))
}

// SetLoader sets the function that rereads the configuration. [Serve] calls it. Without a loader the
// node refuses the commands that reload.
func (n *Node) SetLoader(load func() (*config.Config, error)) { n.load.Store(&load) }

// Reloadable reports whether the node has a loader.
func (n *Node) Reloadable() bool { return n.load.Load() != nil }

// ReloadFile reloads the configuration as SIGHUP does.
func (n *Node) ReloadFile() error {
	load := n.load.Load()
	if load == nil {
		return ErrNoFile
	}
	return n.reload(*load)
}

// reload rereads and applies the configuration, and logs the outcome.
func (n *Node) reload(load func() (*config.Config, error)) error {
	_, err := n.reloadWithResult(load)
	return err
}

// ReloadCommand is the admin command that reloads the configuration. It returns a [ReloadResult].
const ReloadCommand = "reload"

// ReloadRequest is the optional request of [ReloadCommand].
type ReloadRequest struct {
	File    string `json:"file,omitempty"`    // the absolute path of the file that the caller wants applied
	Program string `json:"program,omitempty"` // the program that the caller means: edge or hub
}

// OtherProgram is the error of a command that has reached an edge in place of a hub, or the reverse.
func OtherProgram(running, meant string) error {
	return fmt.Errorf("the running program is the %s, and not the %s: point to the %[2]s with -c, -sd or --socket", running, meant)
}

// checkFile returns an error unless the program reads its configuration from the requested file.
func (r *ReloadRequest) checkFile(own string) error {
	switch {
	case r.File == "" || r.File == own:
		return nil
	case own == "":
		return fmt.Errorf("not reloaded: the running program reads no configuration file; restart it with -c %s", r.File)
	}
	a, errA := os.Stat(own)
	b, errB := os.Stat(r.File)
	if errA == nil && errB == nil && os.SameFile(a, b) {
		return nil
	}
	return fmt.Errorf("not reloaded: the running program reads %s; change that file, or restart it with -c %s", own, r.File)
}

// ReloadResult describes a reload that has succeeded.
type ReloadResult struct {
	Changed  []string `json:"changed"`
	Warnings []string `json:"warnings"`
}

func (n *Node) reloadCommand(request []byte) (any, error) {
	var r ReloadRequest
	if len(request) > 0 {
		if err := json.Unmarshal(request, &r); err != nil {
			return nil, Exit(ExitUsage, err)
		}
	}
	if own := n.program.Program.String(); r.Program != "" && r.Program != own {
		return nil, Exit(ExitUnavailable, OtherProgram(own, r.Program))
	}
	if err := r.checkFile(FullPath(n.Config().Path)); err != nil {
		return nil, Exit(ExitConfig, err)
	}
	load := n.load.Load()
	if load == nil {
		return nil, Exit(ExitUnavailable, errors.New("the program is still starting, or is embedded in another one, which must restart it"))
	}
	result, err := n.reloadWithResult(*load)
	if err != nil {
		code := ExitConfig // also for a port that is taken: the program runs, and has refused the file
		if errors.Is(err, ErrStopping) {
			code = ExitCode(err)
		}
		return nil, Exit(code, errors.New(strings.Join(ErrorLines(err), "\n")))
	}
	return result, nil
}

// refusedLine is an error about a refused file. It may quote a password that no mask knows.
type refusedLine string

// Shareable returns what an edge's hub may see: the position.
func (l refusedLine) Shareable() string {
	if position, _, ok := strings.Cut(string(l), ": "); ok {
		return position + ": see `edge status` there"
	}
	return "see `edge status` there"
}

// loadTimeout limits the reading of the configuration, for which signals, plans and a stop wait.
const loadTimeout = 30 * time.Second

// loadInTime calls load, and abandons it after loadTimeout.
func loadInTime(load func() (*config.Config, error)) (*config.Config, error) {
	var cfg *config.Config
	done := make(chan error, 1)
	go func() {
		var err error
		cfg, err = load()
		done <- err
	}()
	select {
	case err := <-done:
		return cfg, err
	case <-time.After(loadTimeout):
		return nil, fmt.Errorf("the configuration and its files were not read within %v: check that none is a pipe, and that their disks answer", loadTimeout)
	}
}

func (n *Node) reloadWithResult(load func() (*config.Config, error)) (*ReloadResult, error) {
	n.changing.Lock()
	defer n.changing.Unlock()
	next, err := loadInTime(load)
	if err == nil && n.hooks.CheckReload != nil {
		err = n.hooks.CheckReload(next)
	}
	var changed []string
	if err == nil {
		changed, err = n.reloadLocked(next)
	}
	if err != nil {
		if next != nil && next.HubUnknown == "" {
			n.conf.Store(n.Config().WithdrawConsent(next.Consent()))
		}
		call(n.hooks.Reloaded)
		if !errors.Is(err, ErrNoFile) { // without a file nothing waits to be applied, and no reload could clear the problem
			n.refused.Store(&admin.Refused{Time: time.Now(), Reasons: ErrorLines(err)})
		}
		for _, line := range ErrorLines(err) {
			n.Log.Error("configuration not reloaded", "error", refusedLine(line))
		}
		return nil, privateError{err}
	}
	n.refused.Store(nil)
	logWarnings(n.Log, next)
	n.Log.Info("configuration reloaded", "changed", strings.Join(changed, " "))
	result := &ReloadResult{Changed: append([]string{}, changed...), Warnings: []string{}}
	for _, w := range next.Warnings {
		result.Warnings = append(result.Warnings, w.String())
	}
	result.Warnings = append(result.Warnings, ListenerWarnings(next)...)
	result.Warnings = append(result.Warnings, n.warnOfStrandedStreams()...)
	result.Warnings = append(result.Warnings, n.warnOfProblems()...)
	return result, nil
}

// announce logs that the program is ready for clients. It also logs lines with the wording of
// nats-server, because test launchers and containers wait for them.
func (n *Node) announce() {
	n.warnOfStrandedStreams()
	n.warnOfProblems()
	attrs := []slog.Attr{
		slog.String("version", Version),
		slog.String("name", n.Broker.Name()),
		slog.String("clients", n.Broker.ClientURL()),
	}
	if n.Engine != nil {
		sync := "always"
		if d := n.Config().JetStream.SyncInterval; d > 0 {
			sync = d.String()
		}
		attrs = append(attrs, slog.String("store_dir", n.storeDir()), slog.String("sync_interval", sync), slog.Int("streams", len(n.Engine.Streams())))
	} else {
		attrs = append(attrs, slog.String("jetstream", "off"))
	}
	if len(n.links()) == 0 {
		attrs = append(attrs, slog.String("link", "not configured"))
	}
	for _, link := range n.links() {
		var st admin.Status
		link.Describe(&st)
		if st.Hub != nil {
			attrs = append(attrs, slog.String("edge_id", st.Hub.EdgeID), slog.Int("exports", len(n.Config().Exports)))
		}
		if st.Edges != nil {
			attrs = append(attrs, slog.String("edges", "quic://"+st.Edges.Addr), slog.String("certificate", st.Edges.Fingerprint))
		}
	}
	var listen []slog.Attr
	for _, l := range n.listeners() {
		n.Log.Info(l.announcement)
		if l.name == "clients" {
			listen = append(listen, slog.String("listen", l.addr))
		} else {
			attrs = append(attrs, slog.Any(l.name, l))
			listen = append(listen, slog.String(l.name+"_listen", l.addr))
		}
	}
	attrs = append(attrs, slog.String("ready", n.Ready().Round(100*time.Microsecond).String()))
	n.Log.LogAttrs(context.Background(), slog.LevelInfo, n.program.Program.String()+" is ready", append(attrs, listen...)...)
	n.Log.Info("Server is ready")
}
