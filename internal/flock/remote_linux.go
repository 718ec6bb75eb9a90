package flock

import (
	"os"
	"strings"
	"syscall"
)

// remoteTypes maps the statfs(2) magic numbers of shared file systems to their names.
var remoteTypes = map[uint32]string{
	0x6969: "NFS", 0x517b: "SMB", 0xff534d42: "CIFS", 0xfe534d42: "SMB2", 0x00c36400: "Ceph", 0x01021997: "9P",
	0x01161970: "GFS2", 0x7461636f: "OCFS2", 0x0bd00bd0: "Lustre", 0x47504653: "GPFS", 0x5346414f: "AFS", 0x65735546: "FUSE",
}

func remote(path string) string {
	var s syscall.Statfs_t
	if syscall.Statfs(path, &s) != nil {
		return ""
	}
	return remoteTypes[uint32(s.Type)]
}

// mountUnescaper decodes the octal escapes that the kernel uses in mountinfo.
var mountUnescaper = strings.NewReplacer(`\040`, " ", `\011`, "\t", `\012`, "\n", `\134`, `\`)

func mounts(dir string) (below []string, ok bool) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, false
	}
	for line := range strings.Lines(string(text)) {
		if fields := strings.Fields(line); len(fields) > 4 {
			if path := mountUnescaper.Replace(fields[4]); strings.HasPrefix(path, strings.TrimSuffix(dir, "/")+"/") {
				below = append(below, path)
			}
		}
	}
	return below, true
}
