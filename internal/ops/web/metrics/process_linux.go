package metrics

import (
	"errors"

	"github.com/prometheus/procfs"
)

// addProcess reports what /proc says of this process. It adds as much as it can read.
func (p page) addProcess() error {
	self, err := procfs.Self()
	if err != nil {
		return err
	}
	put := func(name string, value float64, help string) { p.declare("process_"+name, help).add(value) }
	stat, statErr := self.Stat()
	if statErr == nil {
		put("cpu_seconds_total", stat.CPUTime(), "Processor time, of user and system.")
		put("resident_memory_bytes", float64(stat.ResidentMemory()), "Resident memory.")
		put("virtual_memory_bytes", float64(stat.VirtualMemory()), "Address space in use.")
		if started, err := stat.StartTime(); err == nil {
			put("start_time_seconds", started, "Time of the start.")
		}
	}
	files, filesErr := self.FileDescriptorsLen()
	if filesErr == nil {
		put("open_fds", float64(files), "Files and sockets that are open.")
	}
	limits, limitsErr := self.Limits()
	if limitsErr == nil {
		put("max_fds", float64(limits.OpenFiles), "Limit of open files and sockets.")
		put("virtual_memory_max_bytes", float64(limits.AddressSpace), "Limit of the address space.")
	}
	net, netErr := self.Netstat()
	if netErr == nil {
		put("network_receive_bytes_total", valueOf(net.InOctets), "Bytes that the network namespace has received.")
		put("network_transmit_bytes_total", valueOf(net.OutOctets), "Bytes that the network namespace has sent.")
	}
	return errors.Join(statErr, filesErr, limitsErr, netErr)
}

func valueOf(optional *float64) float64 {
	if optional == nil {
		return 0
	}
	return *optional
}
