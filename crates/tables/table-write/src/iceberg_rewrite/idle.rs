use super::survey::Survey;
use std::collections::HashSet;

impl Survey {
    /// Delete files that apply to no file any more when those in `gone` are gone, by their URIs. The files that
    /// take their place have nothing that these delete: they are as new as the snapshot that was looked at.
    ///
    /// `is_alone` says that nobody has added old rows since. Otherwise only those go that are about a single file.
    /// Deletion vectors are not among them: each names its file.
    pub fn idle_deletes(&self, gone: &HashSet<&str>, is_alone: bool) -> HashSet<&str> {
        let by_path = self.deletes.by_path.iter();
        let by_path = by_path.filter(|(path, _)| gone.contains(&***path));
        let mut idle: HashSet<&str> =
            by_path.flat_map(|(_, deletes)| deletes.iter().map(|d| &*d.uri)).collect();
        if !is_alone {
            return idle;
        }
        let mut oldest = self.others.clone();
        for file in self.files.iter().filter(|file| !gone.contains(&*file.uri)) {
            let scope = (file.spec_id, file.partition.clone());
            let has_deletes = self.deletes.by_partition.contains_key(&scope);
            oldest.note(&scope, file.sequence_number, has_deletes);
        }
        for (scope, group) in &self.deletes.by_partition {
            let left = oldest.partitions.get(scope).copied().unwrap_or(i64::MAX);
            // Positions are deleted of files of the same age too, values only of older ones.
            let positions = group.positions.iter().filter(|d| d.sequence_number < left);
            let equalities = group.equalities.iter().filter(|d| d.sequence_number <= left);
            idle.extend(positions.chain(equalities).map(|d| &*d.uri));
        }
        let left = oldest.all.unwrap_or(i64::MAX);
        let everywhere = self.deletes.everywhere.iter();
        let everywhere = everywhere.filter(|d| d.sequence_number <= left);
        idle.extend(everywhere.map(|d| &*d.uri));
        idle
    }
}
