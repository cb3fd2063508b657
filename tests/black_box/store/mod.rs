//! Keeping data in a cluster: copies, quotas, full disks, listing and backups.
