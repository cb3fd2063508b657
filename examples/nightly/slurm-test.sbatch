#!/bin/sh
# Each task of this array tests one shard of a night. Submit it, and the merge after it, from a directory that all
# machines share. Arguments go to `ordeal nightly`.
#
#   job=$(sbatch --parsable slurm-test.sbatch --system etcd | cut -d ';' -f 1)
#   sbatch --dependency="afterany:$job" slurm-merge.sbatch "$job"
#
#SBATCH --job-name=ordeal-test
#SBATCH --array=1-4
#SBATCH --nodes=1
#SBATCH --cpus-per-task=4
#SBATCH --time=5:30:00
# A night that is near the time limit stops and writes its report.
#SBATCH --signal=B:TERM@120
#SBATCH --no-requeue
set -eu

# The budget must fit into the time limit above. To change one, change both.
case " $* " in
*" --budget "* | *" --budget="*) ;;
*) set -- --budget 5h "$@" ;;
esac

shards=ordeal-shards/$SLURM_ARRAY_JOB_ID
mkdir -p "$shards"
# Starting from the last merged results, a shard replays the earlier failures and knows which ones are new.
[ ! -d ordeal-nightly ] || cp -a ordeal-nightly "$shards/$SLURM_ARRAY_TASK_ID"
exec ordeal nightly --shard auto --store "$shards/$SLURM_ARRAY_TASK_ID" "$@"
