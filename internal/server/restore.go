package server

import "github.com/distlock/distlock/internal/server/replica"

// These aliases give the command access to the backup functions, which operate on a data directory
// without a running server.
type (
	// RestoreConfig says how to start a history from a backup.
	RestoreConfig = replica.RestoreConfig
	// RestoreResult describes what was restored.
	RestoreResult = replica.RestoreResult
	// BackupInfo describes a backup.
	BackupInfo = replica.BackupInfo
)

// Restore creates a data directory from a backup.
var Restore = replica.Restore

// Recover turns the data directory of a sole surviving member into a new cluster.
var Recover = replica.Recover

// Reinstate lets a member that has stopped for another cluster start again.
var Reinstate = replica.Reinstate

// BackupDirectory backs up a stopped server's data directory.
var BackupDirectory = replica.BackupDirectory

// CheckBackup verifies a whole backup and returns its description.
var CheckBackup = replica.CheckBackup
