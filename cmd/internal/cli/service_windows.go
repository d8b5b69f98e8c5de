package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/windows"
	"golang.org/x/sys/windows/svc"
	"golang.org/x/sys/windows/svc/mgr"

	"petiole/node"
)

const (
	runService = "run"
	// serviceLogLimit is the size in bytes at which a service's log is rotated, because no external
	// tool rotates it.
	serviceLogLimit = 10 << 20
	// stopPatience is how long `service remove` waits for the service to stop.
	stopPatience = time.Minute
)

// service runs the program under the Windows service manager.
type service struct {
	program Program
	args    []string // command-line arguments
}

// Execute implements [svc.Handler].
func (s *service) Execute(_ []string, requests <-chan svc.ChangeRequest, status chan<- svc.Status) (own bool, code uint32) {
	status <- svc.Status{State: svc.StartPending}
	states, asks, ended := make(chan string), make(chan os.Signal), make(chan int, 1)
	p := s.program
	p.supervisor = node.NewSupervisor(asks, func(state string) error {
		states <- state
		return nil
	})
	go func() { ended <- Run(p, s.args, io.Discard, io.Discard) }() // discard the output, because a service logs to a file
	for {
		select {
		case state := <-states:
			switch state {
			case node.StateReady:
				status <- svc.Status{State: svc.Running, Accepts: svc.AcceptStop | svc.AcceptShutdown | svc.AcceptParamChange}
			case node.StateStopping:
				status <- svc.Status{State: svc.StopPending}
			}
		case r := <-requests:
			switch r.Cmd {
			case svc.Interrogate:
				status <- r.CurrentStatus
			case svc.Stop, svc.Shutdown:
				go func() { asks <- os.Interrupt }()
			case svc.ParamChange:
				go func() { asks <- syscall.SIGHUP }()
			}
		case code := <-ended:
			return code != node.ExitOK, uint32(code)
		}
	}
}

// serviceCommands returns the commands that install, remove and run the Windows service.
func serviceCommands(f *Flags) []*cobra.Command {
	c := &cobra.Command{
		Use:   "service",
		Short: "Run as a Windows service",
		RunE:  func(cmd *cobra.Command, _ []string) error { return NeedsCommand(cmd) },
	}
	c.AddCommand(&cobra.Command{
		Use:   "install",
		Short: "Install and start the service with the configuration of -c; it then starts at each boot",
		RunE:  func(cmd *cobra.Command, _ []string) error { return f.installService(cmd) },
	}, &cobra.Command{
		Use:   "remove",
		Short: "Stop the service and remove it; its configuration and store stay",
		RunE:  func(cmd *cobra.Command, _ []string) error { return f.removeService(cmd) },
	}, &cobra.Command{
		Use:                runService,
		Hidden:             true, // only the Windows service manager runs this command, with the root command's flags
		DisableFlagParsing: true,
		Args:               cobra.ArbitraryArgs,
		RunE: func(_ *cobra.Command, args []string) error {
			return svc.Run(f.serviceName(), &service{program: f.program, args: args})
		},
	})
	return []*cobra.Command{c}
}

// serviceArgs returns the service's arguments and its log file. All paths are absolute, because
// Windows starts a service in another working directory.
func (f *Flags) serviceArgs(cmd *cobra.Command) (args []string, log string, err error) {
	if f.Config == "" {
		return nil, "", node.Exit(node.ExitUsage, errors.New("a service needs a configuration: name it with -c"))
	}
	cfg, err := f.Load(cmd)
	if err != nil {
		return nil, "", err
	}
	file := node.FullPath(f.Config)
	args = []string{"service", runService, "-c", file}
	if cfg.JetStream.Enabled {
		dir, err := node.StoreDir(f.kind(), cfg)
		if err != nil {
			return nil, "", node.Exit(node.ExitConfig, err)
		}
		args = append(args, "-sd", node.FullPath(dir))
	}
	if cfg.Log.File != "" {
		log = node.FullPath(cfg.Log.File)
		return append(args, "-l", log), log, nil
	}
	log = filepath.Join(filepath.Dir(file), f.serviceName()+".log")
	return append(args, "-l", log, "--log_size_limit", strconv.Itoa(serviceLogLimit)), log, nil
}

func (f *Flags) serviceName() string { return node.PackagePrefix + f.kind().String() }

// manager connects to the service manager.
func manager() (*mgr.Mgr, error) {
	m, err := mgr.Connect()
	if errors.Is(err, windows.ERROR_ACCESS_DENIED) {
		err = fmt.Errorf("%w: run this command as administrator", err)
	}
	if err != nil {
		return nil, fmt.Errorf("the service manager: %w", err)
	}
	return m, nil
}

func (f *Flags) installService(cmd *cobra.Command) error {
	args, log, err := f.serviceArgs(cmd)
	if err != nil {
		return err
	}
	exe, err := os.Executable()
	if err != nil {
		return err
	}
	m, err := manager()
	if err != nil {
		return err
	}
	defer m.Disconnect()
	name := f.serviceName()
	s, err := m.CreateService(name, exe, mgr.Config{DisplayName: "Petiole " + f.kind().String(), Description: f.program.Short, StartType: mgr.StartAutomatic}, args...)
	if errors.Is(err, windows.ERROR_SERVICE_EXISTS) {
		return fmt.Errorf("%s is installed already: remove it first with `%s service remove`", name, node.CommandName(f.kind()))
	} else if err != nil {
		return fmt.Errorf("install %s: %w", name, err)
	}
	defer s.Close()
	// Windows restarts the service after any failure.
	restart := []mgr.RecoveryAction{{Type: mgr.ServiceRestart, Delay: 5 * time.Second}}
	if err := errors.Join(s.SetRecoveryActions(restart, 0), s.SetRecoveryActionsOnNonCrashFailures(true)); err != nil {
		fmt.Fprintf(cmd.ErrOrStderr(), "note: Windows will not start %s again when it fails: %v\n", name, err)
	}
	if err := s.Start(); err != nil {
		return fmt.Errorf("%s is installed and does not start: %w; its log is %s", name, err, log)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s is installed and starts\n", name)
	return nil
}

func (f *Flags) removeService(cmd *cobra.Command) error {
	m, err := manager()
	if err != nil {
		return err
	}
	defer m.Disconnect()
	name := f.serviceName()
	s, err := m.OpenService(name)
	if errors.Is(err, windows.ERROR_SERVICE_DOES_NOT_EXIST) {
		return node.Exit(node.ExitUnavailable, fmt.Errorf("%s is not installed", name))
	} else if err != nil {
		return fmt.Errorf("open %s: %w", name, err)
	}
	defer s.Close()
	st, err := s.Control(svc.Stop)
	if errors.Is(err, windows.ERROR_SERVICE_NOT_ACTIVE) {
		st.State, err = svc.Stopped, nil
	}
	for began := time.Now(); err == nil && st.State != svc.Stopped; st, err = s.Query() {
		if time.Since(began) > stopPatience {
			err = fmt.Errorf("it has been stopping for %s", stopPatience)
			break
		}
		time.Sleep(50 * time.Millisecond)
	}
	if err != nil {
		return fmt.Errorf("stop %s: %w; it is still installed", name, err)
	}
	if err := s.Delete(); err != nil {
		return fmt.Errorf("remove %s: %w", name, err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "%s is removed; its configuration and store are still there\n", name)
	return nil
}
