//! Hides the parts of a spec that can contain passwords from clients that may not enter the grain. Pure.

use scrap_schema::access::Role;
use scrap_schema::spec::{GrainSpec, Health, Workload};

/// Stands for a value that the client may not read.
pub(crate) const HIDDEN: &str = "<hidden from viewers>";

/// Hides the variables, the commands and the users in a spec, unless this role can read them inside the grain anyway.
pub(crate) fn hide_values(spec: &mut GrainSpec, role: Option<Role>) {
    if role >= Some(Role::Owner) {
        return;
    }
    let (values, commands) = private_parts(spec);
    values.into_iter().for_each(|value| HIDDEN.clone_into(value));
    commands.into_iter().filter(|it| !it.is_empty()).for_each(|it| *it = vec![HIDDEN.to_owned()]);
}

/// Returns whether a spec was made from one with hidden values.
pub(crate) fn has_hidden_values(spec: &GrainSpec) -> bool {
    let mut spec = spec.clone();
    let (values, commands) = private_parts(&mut spec);
    values.into_iter().chain(commands.into_iter().flatten()).any(|it| it == HIDDEN)
}

/// Returns the single values and the commands.
fn private_parts(spec: &mut GrainSpec) -> (Vec<&mut String>, Vec<&mut Vec<String>>) {
    let (mut values, mut commands) = (Vec::new(), Vec::new());
    let program = match &mut spec.workload {
        Workload::Volume { .. } => return (values, commands),
        Workload::Process { command, program } | Workload::System { command, program, .. } => {
            commands.push(command);
            program
        }
        Workload::Application { app, program } => {
            for it in app.services.values_mut() {
                values.extend(it.env.values_mut().chain(&mut it.user).chain(&mut it.groups));
                let check = it.health.iter_mut().flat_map(|it| &mut it.command);
                commands.extend(it.entrypoint.iter_mut().chain(&mut it.command).chain(check));
            }
            commands.extend(app.other_architectures.after.as_mut().map(|it| &mut it.command));
            program
        }
    };
    values.extend(program.env.values_mut());
    commands.extend(program.backup.as_mut().map(|it| &mut it.pre_snapshot.command));
    if let Some(Health { exec, checks, .. }) = &mut program.health {
        let all = exec.iter_mut().chain(checks.iter_mut().flat_map(|it| &mut it.exec));
        commands.extend(all.map(|it| &mut it.command));
    }
    (values, commands)
}
