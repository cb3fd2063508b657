#!/bin/sh
# Merges the shards of the array whose job id is given into ordeal-nightly/. See slurm-test.sbatch.
# The job fails with the night's exit code, so --mail-type=FAIL reports a night that failed.
#
#SBATCH --job-name=ordeal-merge
#SBATCH --time=0:15:00
set -eu

shards=ordeal-shards/${1:?give the job id of the array}
# The shards stay for inspection if the night failed.
ordeal nightly merge "$shards"/* --junit ordeal-nightly/junit.xml
rm -r "$shards"
